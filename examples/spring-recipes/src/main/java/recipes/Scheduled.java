package recipes;

import java.time.Duration;
import java.time.Instant;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
@RocketMQMessageListener(topic = "shop-reminders", consumerGroup = "shop-reminding",
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
class Scheduled implements RocketMQListener<String> {
    private static final Logger LOG = LoggerFactory.getLogger(Scheduled.class);

    static void send(RocketMQTemplate template) {
        template.syncSendDelayTimeSeconds("shop-reminders", "pay order-1", 2);
        Instant tomorrow = Instant.now().plus(Duration.ofDays(1));
        template.syncSendDeliverTimeMills("shop-reminders", "rate order-1", tomorrow.toEpochMilli());
    }

    @Override
    public void onMessage(String reminder) {
        LOG.info("reminder: {}", reminder);
    }
}
