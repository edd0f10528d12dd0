package rollcall.clients;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.netflix.eureka.server.EnableEurekaServer;

/** The Eureka server of Spring Cloud Netflix, unchanged. Its settings come from the command line. */
@SpringBootApplication(proxyBeanMethods = false)
@EnableEurekaServer
public class OriginalEureka {
    public static void main(String[] arguments) {
        SpringApplication.run(OriginalEureka.class, arguments);
    }
}
