package shop;

import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Returns a value of its configuration and the instances of other services. */
@SpringBootApplication
public class Shop {
    @RefreshScope
    @RestController
    static class Greeting {
        @Value("${greeting}")
        String greeting;

        @GetMapping("/greeting")
        String greeting() {
            return greeting;
        }
    }

    @RestController
    record Instances(DiscoveryClient discovery) {
        @GetMapping("/instances/{service}")
        List<String> instances(@PathVariable("service") String service) {
            return discovery.getInstances(service).stream().map(instance -> instance.getUri().toString()).toList();
        }
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
