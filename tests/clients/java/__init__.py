"""The clients for Java: Spring Cloud Netflix, Consul and Gateway in two generations, and gRPC."""
