package recipes;

import java.util.List;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
@RocketMQMessageListener(topic = "shop-steps", consumerGroup = "shop-tracking", consumeMode = ConsumeMode.ORDERLY,
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
class Ordered implements RocketMQListener<String> {
    private static final Logger LOG = LoggerFactory.getLogger(Ordered.class);

    static void send(RocketMQTemplate template) {
        for (String step : List.of("created", "paid", "shipped")) {
            template.syncSendOrderly("shop-steps", step, "order-1");
        }
    }

    @Override
    public void onMessage(String step) {
        LOG.info("step: {}", step);
    }
}
