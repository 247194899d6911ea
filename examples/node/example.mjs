// Sends a message over gRPC and receives it with a simple consumer.

import { isIP } from 'node:net';
import tls from 'node:tls';
import { Producer, SimpleConsumer } from 'rocketmq-client-nodejs';

// gRPC passes an IP address as the TLS server name, which Node.js rejects. The certificate is still verified.
const { connect } = tls;
tls.connect = (/** @type {any} */ target, /** @type {any} */ callback) =>
  connect(isIP(target.servername) ? { ...target, servername: '' } : target, callback);

const topic = 'Greetings';
const endpoints = process.env.ROCKETMQ_ENDPOINT ?? '127.0.0.1:10911';
const { ROCKETMQ_ACCESS_KEY: accessKey, ROCKETMQ_SECRET_KEY: accessSecret } = process.env;
const options = {
  endpoints,
  namespace: '',
  requestTimeout: 30_000,
  sslEnabled: 'ROCKETMQ_TLS_CA' in process.env,
  sessionCredentials: accessKey && accessSecret ? { accessKey, accessSecret } : undefined,
};

const producer = new Producer({ ...options, topic });
await producer.startup();
const receipt = await producer.send({ topic, body: Buffer.from('Hello from Node.js') });
await producer.shutdown();

const subscriptions = new Map([[topic, '*']]);
const consumer = new SimpleConsumer({ ...options, consumerGroup: 'node-example', subscriptions });
await consumer.startup();
let done = false;
while (!done) {
  // A message that is not acknowledged within 30 seconds is delivered again.
  for (const message of await consumer.receive(16, 30_000)) {
    console.log(`received: ${message.body.toString()}`);
    await consumer.ack(message);
    done ||= message.messageId === receipt.messageId;
  }
}
await consumer.shutdown();
