package recipes;

import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.annotation.SelectorType;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;

class Filters {
    private static final Logger LOG = LoggerFactory.getLogger(Filters.class);

    static void send(RocketMQTemplate template) {
        template.syncSend("shop-parcels:express", MessageBuilder.withPayload("letter").setHeader("kg", 1).build());
        template.syncSend("shop-parcels:standard", MessageBuilder.withPayload("piano").setHeader("kg", 200).build());
    }

    @Component
    @RocketMQMessageListener(topic = "shop-parcels", consumerGroup = "shop-courier",
        selectorExpression = "express || overnight",
        tlsEnable = "${rocketmq.consumer.tls-enable:false}")
    static class ByTag implements RocketMQListener<String> {
        @Override
        public void onMessage(String parcel) {
            LOG.info("by courier: {}", parcel);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "shop-parcels", consumerGroup = "shop-truck",
        selectorType = SelectorType.SQL92, selectorExpression = "kg > 30",
        tlsEnable = "${rocketmq.consumer.tls-enable:false}")
    static class ByProperty implements RocketMQListener<String> {
        @Override
        public void onMessage(String parcel) {
            LOG.info("by truck: {}", parcel);
        }
    }
}
