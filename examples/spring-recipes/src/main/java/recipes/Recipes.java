package recipes;

import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Starts the listeners of all recipes, and sends their messages. */
@SpringBootApplication
public class Recipes {
    public static void main(String[] args) {
        SpringApplication.run(Recipes.class, args);
    }

    @Bean
    ApplicationRunner sendAll(RocketMQTemplate template) {
        return args -> {
            Ordered.send(template);
            Scheduled.send(template);
            Payments.send(template);
            Filters.send(template);
            Idempotent.send(template);
            Quotes.send(template);
        };
    }
}
