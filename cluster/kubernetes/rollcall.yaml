# Three nodes, each with a volume of its own: kubectl apply -f cluster/kubernetes/rollcall.yaml
# First push the image to your container registry, and set its name below. docs/operate/containers.md says where to get it.
#
# `insecure`: the nodes use neither TLS nor tokens. Only the network policy below restricts access. Label the pods of
# clients with `rollcall-client: "true"`. They must be in the same namespace.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rollcall
  labels:
    app: rollcall
    app.kubernetes.io/name: rollcall
    app.kubernetes.io/instance: rollcall
spec:
  podSelector:
    matchLabels: {app: rollcall}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: rollcall}
      ports:
        - {protocol: TCP, port: 7900}
        - {protocol: TCP, port: 7901}
    - from:
        - podSelector:
            matchLabels: {rollcall-client: "true"}
      ports:
        - {protocol: TCP, port: 7900}
---
# `kubectl drain` evicts one node at a time, and none while another is not ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rollcall
  labels:
    app: rollcall
    app.kubernetes.io/name: rollcall
    app.kubernetes.io/instance: rollcall
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: rollcall}
---
# Gives each node a DNS name. Nodes advertise these names, because a restarted pod has another address.
apiVersion: v1
kind: Service
metadata:
  name: rollcall
  labels:
    app: rollcall
    app.kubernetes.io/name: rollcall
    app.kubernetes.io/instance: rollcall
    service: nodes
  annotations: {rollcall/chart: rollcall}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: rollcall}
  ports:
    - {name: clients, port: 7900}
    - {name: peers, port: 7901}
---
# The service for clients. It contains only ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: rollcall-api
  labels:
    app: rollcall
    app.kubernetes.io/name: rollcall
    app.kubernetes.io/instance: rollcall
spec:
  selector: {app: rollcall}
  ports:
    - {name: clients, port: 7900, targetPort: 7900}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rollcall
  labels:
    app: rollcall
    app.kubernetes.io/name: rollcall
    app.kubernetes.io/instance: rollcall
  # By this, Helm knows whether an upgrade restarts the pods.
  annotations: {rollcall/template: "cdbb8163c29c009e7090cb0687d2b70dd556f4958302b20c7095f5a2c768443b"}
spec:
  serviceName: rollcall
  replicas: 3
  # All pods start at once, because a node becomes ready only when it reaches the others. Updates still restart one pod at
  # a time.
  podManagementPolicy: Parallel
  # Before an update restarts the next pod, the services have time to direct clients to this one.
  minReadySeconds: 5
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app: rollcall}
  template:
    metadata:
      labels:
        app: rollcall
        app.kubernetes.io/instance: rollcall
        app.kubernetes.io/name: rollcall
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: rollcall
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 40
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: rollcall
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      - labelSelector:
          matchLabels:
            app: rollcall
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: rollcall
          image: rollcall:latest
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [rollcall, serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            # For `rollcall cluster doctor`. Kubernetes copies this label from the machine to the pod since version 1.35. Without
            # the label the variable is empty, and the node has no zone.
            - name: ROLLCALL_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: ROLLCALL_ADVERTISE
              value: "$(POD_NAME).rollcall.$(POD_NAMESPACE).svc:7900"
            - name: ROLLCALL_ALLOWED_HOSTS
              value: "rollcall.$(POD_NAMESPACE),*.rollcall.$(POD_NAMESPACE),rollcall-api.$(POD_NAMESPACE)"
            - name: ROLLCALL_BOOTSTRAP_EXPECT
              value: "3"
            - name: ROLLCALL_DATA_DIR
              value: "/data/node"
            - name: ROLLCALL_DRAIN_MS
              value: "5000"
            - name: ROLLCALL_INSECURE
              value: "true"
            - name: ROLLCALL_JOIN
              value: "rollcall-0.rollcall.$(POD_NAMESPACE).svc:7901,rollcall-1.rollcall.$(POD_NAMESPACE).svc:7901,rollcall-2.rollcall.$(POD_NAMESPACE).svc:7901"
            - name: ROLLCALL_LISTEN
              value: "0.0.0.0:7900"
            - name: ROLLCALL_LOG_FORMAT
              value: "json"
            - name: ROLLCALL_PEER_ADVERTISE
              value: "$(POD_NAME).rollcall.$(POD_NAMESPACE).svc:7901"
            - name: ROLLCALL_PEER_LISTEN
              value: "0.0.0.0:7901"
            - name: ROLLCALL_REPLACE_LOST
              value: "true"
            - name: ROLLCALL_WHEN_REMOVED
              value: "rejoin"
          ports:
            - {name: clients, containerPort: 7900}
            - {name: peers, containerPort: 7901}
          # /livez succeeds also while the node replays its log or waits for other nodes, so no startup probe is needed.
          livenessProbe:
            failureThreshold: 3
            httpGet:
              path: /livez
              port: clients
              scheme: HTTP
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /readyz
              port: clients
              scheme: HTTP
            periodSeconds: 2
            timeoutSeconds: 2
          # There are no limits on purpose: a node without processor time loses its leadership, and one that reaches a limit
          # of memory is killed.
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
        - ReadWriteOnce
        resources:
          requests:
            storage: 5Gi
