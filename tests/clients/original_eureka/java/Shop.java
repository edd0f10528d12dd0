package rollcall.clients;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** The benchmark's replica and caller. It calls any service, so that one caller can measure several at once. */
@SpringBootApplication(proxyBeanMethods = false)
@RestController
public class Shop implements SmartInitializingSingleton {
    private static final Semaphore LOADED = new Semaphore(0);

    private final RestClient client;
    private final Path turnFile;

    /** Apache's HTTP client, which Spring would choose, repeats some failed calls and would hide them. */
    Shop(LoadBalancerInterceptor loadBalancer, @Value("${turn-file:.}") String turnFile) {
        this.client = RestClient.builder()
                .requestFactory(new SimpleClientHttpRequestFactory())
                .requestInterceptor(loadBalancer)
                .build();
        this.turnFile = Path.of(turnFile);
    }

    /** Starts one application for each argument. They load in turn, because Spring sets up one log for the JVM. */
    public static void main(String[] arguments) {
        for (String argument : arguments) {
            Thread application = new Thread(() -> SpringApplication.run(Shop.class, argument));
            application.setUncaughtExceptionHandler((thread, error) -> {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            });
            application.start();
            LOADED.acquireUninterruptibly();
        }
        System.out.println("All are loaded");
    }

    /**
     * Holds the start before the port opens and Eureka's client begins. On a busy machine, the time that a JVM needs
     * up to here varies by more than the periods over which the benchmark must spread the starts.
     */
    @Override
    public void afterSingletonsInstantiated() {
        LOADED.release();
        while (!Files.exists(turnFile)) {
            LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
        }
    }

    @GetMapping("/")
    String name() {
        return "new";
    }

    @GetMapping("/call/{service}")
    String call(@PathVariable String service) {
        return client.get().uri("http://" + service + "/").retrieve().body(String.class);
    }
}
