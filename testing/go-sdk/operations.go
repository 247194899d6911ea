package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
	v2 "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
)

// The SDK's lite consumer asks for no automatic renewal, so this time must outlast every listener.
const liteInvisibleTime = 10 * time.Minute

// client is what all producers and consumers have in common.
type client interface {
	SetRequestTimeout(time.Duration)
	Start() error
	GracefulStop() error
}

var (
	lastHandle atomic.Int64
	// clients has the started clients by their channel.
	clients sync.Map
	// received has the messages of simple consumers by their handle.
	received sync.Map
	// outcomes has a Go channel for each listener or transaction checker that waits, by its handle.
	outcomes sync.Map
)

func perform(request, operation string, f fields) (fields, error) {
	if operation == "start" {
		return nil, start(f)
	}
	target, ok := clients.Load(f["client"])
	if !ok {
		return nil, fmt.Errorf("the client %s has not started", f["client"])
	}
	ctx := context.Background()
	switch operation {
	case "close":
		clients.Delete(f["client"])
		return nil, target.(client).GracefulStop()
	case "send":
		return send(ctx, target.(rmq.Producer), f)
	case "recall":
		_, err := target.(rmq.Producer).Recall(ctx, f["topic"], f["recall_handle"])
		return nil, err
	case "receive":
		return nil, receive(ctx, target.(rmq.SimpleConsumer), request, f)
	case "ack":
		message, _ := received.LoadAndDelete(f["handle"])
		return nil, target.(rmq.SimpleConsumer).Ack(ctx, message.(*rmq.MessageView))
	case "change":
		message, _ := received.Load(f["handle"])
		consumer := target.(rmq.SimpleConsumer)
		return nil, consumer.ChangeInvisibleDuration(message.(*rmq.MessageView), f.seconds("invisible"))
	case "resolve":
		outcome, _ := outcomes.LoadAndDelete(f["handle"])
		outcome.(chan bool) <- f["outcome"] == "success"
		return nil, nil
	case "subscribe":
		return nil, target.(rmq.LitePushConsumer).SubscribeLite(f["lite_topic"])
	case "unsubscribe":
		return nil, target.(rmq.LitePushConsumer).UnSubscribeLite(f["lite_topic"])
	}
	return nil, fmt.Errorf("unknown operation %s", operation)
}

func start(f fields) error {
	created, err := create(f)
	if err != nil {
		return err
	}
	created.SetRequestTimeout(f.seconds("timeout"))
	if err := created.Start(); err != nil {
		return err
	}
	clients.Store(f["client"], created)
	return nil
}

func create(f fields) (client, error) {
	config := &rmq.Config{Endpoint: f["endpoint"], ConsumerGroup: f["group"]}
	if user, ok := f["user"]; ok {
		config.Credentials = &credentials.SessionCredentials{AccessKey: user, AccessSecret: f["password"]}
	}
	filter := rmq.SUB_ALL
	if sql, ok := f["sql"]; ok {
		filter = rmq.NewFilterExpressionWithType(sql, rmq.SQL92)
	} else if tags, ok := f["tags"]; ok {
		filter = rmq.NewFilterExpression(tags)
	}
	subscriptions := map[string]*rmq.FilterExpression{f["topic"]: filter}
	listener := rmq.WithPushMessageListener(&rmq.FuncMessageListener{Consume: callback(f, rmq.SUCCESS, rmq.FAILURE)})
	switch f["kind"] {
	case "producer":
		config.ConsumerGroup = ""
		checker := &rmq.TransactionChecker{Check: callback(f, rmq.COMMIT, rmq.ROLLBACK)}
		return rmq.NewProducer(config, rmq.WithTopics(f["topic"]), rmq.WithTransactionChecker(checker))
	case "simple":
		poll := rmq.WithSimpleAwaitDuration(f.seconds("poll"))
		return rmq.NewSimpleConsumer(config, rmq.WithSimpleSubscriptionExpressions(subscriptions), poll)
	case "push":
		options := []rmq.PushConsumerOption{rmq.WithPushSubscriptionExpressions(subscriptions), listener}
		if _, ok := f["tiny_cache"]; ok {
			options = append(options, rmq.WithPushMaxCacheMessageCount(1))
		}
		return rmq.NewPushConsumer(config, options...)
	case "lite":
		return rmq.NewLitePushConsumer(config, rmq.NewLitePushConsumerConfig(f["topic"], liteInvisibleTime), listener)
	}
	return nil, fmt.Errorf("unknown kind %s", f["kind"])
}

// callback returns a listener or a transaction checker that hands each message to the test, and waits for the outcome.
func callback[Result any](f fields, success, failure Result) func(*rmq.MessageView) Result {
	return func(message *rmq.MessageView) Result {
		handle, outcome := newHandle(), make(chan bool, 1)
		outcomes.Store(handle, outcome)
		report(f["client"], handle, message)
		if <-outcome {
			return success
		}
		return failure
	}
}

func send(ctx context.Context, producer rmq.Producer, f fields) (fields, error) {
	message := &rmq.Message{Topic: f["topic"], Body: []byte(f["body"])}
	for name, value := range f {
		switch name {
		case "tag":
			message.SetTag(value)
		case "key":
			message.SetKeys(value)
		case "number":
			message.AddProperty(name, value)
		case "message_group":
			message.SetMessageGroup(value)
		case "lite_topic":
			message.SetLiteTopic(value)
		case "deliver_at":
			message.SetDelayTimestamp(time.Unix(0, 0).Add(f.seconds(name)))
		}
	}
	var receipts []*rmq.SendReceipt
	var err error
	if end, ok := f["transaction"]; ok {
		transaction := producer.BeginTransaction()
		receipts, err = producer.SendWithTransaction(ctx, message, transaction)
		if err == nil && end == "commit" {
			err = transaction.Commit()
		} else if err == nil && end == "rollback" {
			err = transaction.RollBack()
		}
	} else {
		receipts, err = producer.Send(ctx, message)
	}
	if err != nil {
		return nil, err
	}
	return fields{"id": receipts[0].MessageID, "recall_handle": receipts[0].RecallHandle}, nil
}

func receive(ctx context.Context, consumer rmq.SimpleConsumer, request string, f fields) error {
	messages, err := consumer.Receive(ctx, 16, f.seconds("invisible"))
	// The other SDKs return an empty list for this status.
	if status, ok := rmq.AsErrRpcStatus(err); ok && status.GetCode() == int32(v2.Code_MESSAGE_NOT_FOUND) {
		return nil
	}
	for _, message := range messages {
		handle := newHandle()
		received.Store(handle, message)
		report(request, handle, message)
	}
	return err
}

func report(channel, handle string, message *rmq.MessageView) {
	write(channel, "message", fields{
		"handle":        handle,
		"id":            message.GetMessageId(),
		"topic":         message.GetTopic(),
		"body":          string(message.GetBody()),
		"attempt":       strconv.Itoa(int(message.GetDeliveryAttempt())),
		"tag":           orEmpty(message.GetTag()),
		"key":           strings.Join(message.GetKeys(), ","),
		"number":        message.GetProperties()["number"],
		"message_group": orEmpty(message.GetMessageGroup()),
		"lite_topic":    message.GetLiteTopic(),
	})
}

func newHandle() string {
	return strconv.FormatInt(lastHandle.Add(1), 10)
}

func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}
