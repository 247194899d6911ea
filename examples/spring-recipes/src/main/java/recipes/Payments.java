package recipes;

import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQHeaders;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

@RocketMQTransactionListener
class Payments implements RocketMQLocalTransactionListener {
    private final JdbcTemplate database;

    Payments(JdbcTemplate database) {
        this.database = database;
    }

    static void send(RocketMQTemplate template) {
        pay(template, "payment-1", 5);
        pay(template, "payment-2", -5); // The database rejects a negative amount.
    }

    private static void pay(RocketMQTemplate template, String id, int amount) {
        Message<String> message = MessageBuilder.withPayload("paid " + amount)
            .setHeader(RocketMQHeaders.KEYS, id).setHeader("payment", id).build();
        template.sendMessageInTransaction("shop-payments", message, amount);
    }

    @Override
    @SuppressWarnings("rawtypes") // The starter's interface has the raw type.
    public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object amount) {
        try {
            database.update("insert into payments values (?, ?)", message.getHeaders().get("payment"), amount);
            return RocketMQLocalTransactionState.COMMIT;
        } catch (DataIntegrityViolationException rejected) {
            return RocketMQLocalTransactionState.ROLLBACK;
        }
    }

    @Override
    @SuppressWarnings("rawtypes")
    public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
        Object id = message.getHeaders().get("payment");
        boolean isMissing = database.queryForList("select id from payments where id = ?", id).isEmpty();
        return isMissing ? RocketMQLocalTransactionState.UNKNOWN : RocketMQLocalTransactionState.COMMIT;
    }
}
