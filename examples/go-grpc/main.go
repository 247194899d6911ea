package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
	"go.uber.org/zap"
)

const topic = "Greetings"

func main() {
	// Otherwise the SDK logs every call, and failed messages, to /tmp/rocketmq-logger.log.
	connect := rmq.NewRpcClient
	rmq.NewRpcClient = func(target string, _ ...rmq.RpcClientOption) (rmq.RpcClient, error) {
		return connect(target, rmq.WithRpcClientConnOption(rmq.WithZapLogger(zap.NewNop())))
	}
	ctx := context.Background()
	config := rmq.Config{Endpoint: cmp.Or(os.Getenv("ROCKETMQ_ENDPOINT"), "127.0.0.1:10911")}
	if user := os.Getenv("ROCKETMQ_ACCESS_KEY"); user != "" {
		config.Credentials = &credentials.SessionCredentials{AccessKey: user, AccessSecret: os.Getenv("ROCKETMQ_SECRET_KEY")}
	}

	producer, err := rmq.NewProducer(&config, rmq.WithTopics(topic))
	check(err)
	check(producer.Start())
	sent, err := producer.Send(ctx, &rmq.Message{Topic: topic, Body: []byte("Hello from Go")})
	check(err)
	check(producer.GracefulStop())

	config.ConsumerGroup = "go-grpc-example"
	consumer, err := rmq.NewSimpleConsumer(&config, rmq.WithSimpleAwaitDuration(20*time.Second),
		rmq.WithSimpleSubscriptionExpressions(map[string]*rmq.FilterExpression{topic: rmq.SUB_ALL}))
	check(err)
	check(consumer.Start())
	defer consumer.GracefulStop()
	for done := false; !done; {
		messages, err := consumer.Receive(ctx, 16, 30*time.Second)
		if err != nil {
			log.Print(err) // MESSAGE_NOT_FOUND is an error too.
			time.Sleep(time.Second)
		}
		for _, message := range messages {
			fmt.Printf("received: %s\n", message.GetBody())
			check(consumer.Ack(ctx, message))
			done = done || message.GetMessageId() == sent[0].MessageID
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
