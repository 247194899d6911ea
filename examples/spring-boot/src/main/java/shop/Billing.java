package shop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
@RocketMQMessageListener(topic = "shop-orders", consumerGroup = "shop-billing",
    maxReconsumeTimes = 1, delayLevelWhenNextConsume = 1,
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
public class Billing implements RocketMQListener<Order> {
    private static final Logger LOG = LoggerFactory.getLogger(Billing.class);

    @Override
    public void onMessage(Order order) {
        try {
            String price = Files.readString(Path.of("prices", order.item())).strip();
            LOG.info("billed {}: {}", order.id(), price);
        } catch (IOException error) {
            throw new UncheckedIOException("no price for " + order.item(), error);
        }
    }
}
