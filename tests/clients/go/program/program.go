// Package program has what all test programs share. Each is started as `PROGRAM ROLE NAME PORT`.
package program

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// Host is where programs listen, unless LISTEN_HOST names another address of loopback.
const Host = "127.0.0.1"

// Role is "caller", "replica" or "server".
func Role() string { return os.Args[1] }

// Name is what a replica answers.
func Name() string { return os.Args[2] }

// Port is where the program listens.
func Port() int { return Must(strconv.Atoi(os.Args[3])) }

// Must ends the program at an error.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}

// Check ends the program at an error.
func Check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Filled stands around each text of the manual's code that has an address or a path, and returns it with the test's.
func Filled(literal string) string {
	var filled map[string]string
	Check(json.Unmarshal([]byte(os.Getenv("FILLED_LITERALS")), &filled))
	return filled[literal]
}

// Listen opens the program's port.
func Listen() net.Listener {
	return Must(net.Listen("tcp", net.JoinHostPort(cmp.Or(os.Getenv("LISTEN_HOST"), Host), strconv.Itoa(Port()))))
}

// Stopping returns a context that ends at SIGTERM.
func Stopping() context.Context {
	stopping, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	return stopping
}

// ServeReplica answers with the program's name until stayRegistered returns, and then finishes its calls.
func ServeReplica(stayRegistered func(stopping context.Context) error) {
	server := &http.Server{Handler: http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(response, Name())
	})}
	go server.Serve(Listen())
	Check(stayRegistered(Stopping()))
	Check(server.Shutdown(context.Background()))
}

// ServeCaller makes one call for each request.
func ServeCaller(call func(ctx context.Context) (string, error)) {
	Check(http.Serve(Listen(), http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		ctx, cancel := context.WithTimeout(request.Context(), 8*time.Second)
		defer cancel()
		answer, err := call(ctx)
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadGateway)
			return
		}
		fmt.Fprint(response, answer)
	})))
}

// Get calls a replica once. It uses a new connection, because Go repeats a request that fails on an old one.
func Get(ctx context.Context, address string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
	if err != nil {
		return "", err
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
