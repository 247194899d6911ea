"""Sends a message over gRPC and receives it with a simple consumer."""

import os

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

TOPIC = "Greetings"
USES_TLS = "ROCKETMQ_TLS_CA" in os.environ


def send(configuration: ClientConfiguration) -> str:
    """Returns the id of the sent message."""
    producer = Producer(configuration, [TOPIC], tls_enable=USES_TLS)
    producer.startup()
    try:
        message = Message()
        message.topic = TOPIC
        message.body = b"Hello from Python"
        return str(producer.send(message).message_id)
    finally:
        producer.shutdown()


def receive_until(configuration: ClientConfiguration, message_id: str) -> None:
    consumer = SimpleConsumer(configuration, "python-example", {TOPIC: FilterExpression("*")}, tls_enable=USES_TLS)
    consumer.startup()
    try:
        done = False
        while not done:
            # A message that is not acknowledged within 30 seconds is delivered again.
            for message in consumer.receive(max_message_num=16, invisible_duration=30):
                print(f"received: {message.body.decode()}")
                consumer.ack(message)
                done |= message.message_id == message_id
    finally:
        consumer.shutdown()


def main() -> None:
    endpoint = os.environ.get("ROCKETMQ_ENDPOINT", "127.0.0.1:10911")
    credentials = Credentials(os.environ.get("ROCKETMQ_ACCESS_KEY", ""), os.environ.get("ROCKETMQ_SECRET_KEY", ""))
    configuration = ClientConfiguration(endpoint, credentials, request_timeout=30)
    receive_until(configuration, send(configuration))


if __name__ == "__main__":
    main()
