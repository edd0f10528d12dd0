package rollcall.clients;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** A Spring application that is a replica, a caller, or both. Its class path decides which registry's client it has. */
@SpringBootApplication(proxyBeanMethods = false)
public class Application {
    public static void main(String[] arguments) {
        SpringApplication.run(Application.class, arguments);
    }

    /** Apache's HTTP client, which Spring would choose, repeats some failed calls and would hide them from the test. */
    @Bean
    @LoadBalanced
    RestClient.Builder loadBalancedClient() {
        return RestClient.builder().requestFactory(new SimpleClientHttpRequestFactory());
    }

    @RestController
    static class Routes {
        private final RestClient client;
        private final String replicaName;
        private final String calledService;

        Routes(
                @LoadBalanced RestClient.Builder builder,
                @Value("${replica-name:}") String replicaName,
                @Value("${called-service:}") String calledService) {
            this.client = builder.build();
            this.replicaName = replicaName;
            this.calledService = calledService;
        }

        @GetMapping("/")
        String name() {
            return replicaName;
        }

        @GetMapping("/call")
        String call() {
            return client.get().uri("http://" + calledService + "/").retrieve().body(String.class);
        }
    }
}
