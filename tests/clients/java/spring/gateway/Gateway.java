package rollcall.clients;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.web.server.WebFilter;

/** A Spring Cloud Gateway that has only the routes of its discovery locator. */
@SpringBootApplication(proxyBeanMethods = false)
public class Gateway {
    public static void main(String[] arguments) {
        SpringApplication.run(Gateway.class, arguments);
    }

    /** All callers answer at /call. The filter runs before the gateway chooses one of the locator's routes. */
    @Bean
    WebFilter callAsPathOfService(@Value("${called-service}") String calledService) {
        return (exchange, chain) -> {
            ServerHttpRequest request = exchange.getRequest();
            if (!request.getPath().value().equals("/call")) {
                return chain.filter(exchange);
            }
            ServerHttpRequest routedRequest = request.mutate().path("/" + calledService + "/").build();
            return chain.filter(exchange.mutate().request(routedRequest).build());
        };
    }
}
