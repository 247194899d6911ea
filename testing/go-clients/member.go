package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// member is an application process of the deployment test, with one push consumer.
// compat-tests/tests/compat/deployment/member.rs describes the arguments, the commands and the journal.
type member struct {
	name     string
	journal  *os.File
	worker   string
	consumer rocketmq.PushConsumer
	listener atomic.Value
	failure  consumer.ConsumeResult
}

// runMember executes the commands of the standard input until the consumer stops.
func runMember(name, nameServer, journalPath string) {
	journal, err := os.OpenFile(journalPath, os.O_APPEND|os.O_WRONLY, 0)
	must("the journal", err)
	m := &member{name: name, journal: journal, worker: "-", failure: consumer.ConsumeRetryLater}
	m.record("READY", "-")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch words := strings.Split(input.Text(), "\t"); words[0] {
		case "worker":
			m.start(nameServer, words)
			m.record("STARTED", "-")
		case "listener":
			m.listener.Store(words[2])
		case "suspend":
			m.consumer.Suspend()
		case "resume":
			m.consumer.Resume()
		case "stop", "exit":
			must("the shutdown", m.consumer.Shutdown())
			m.record("STOPPED", "-")
			return
		default:
			panic("unknown command " + words[0])
		}
	}
}

// start ignores the options that only Java's client has.
func (m *member) start(nameServer string, words []string) {
	m.worker = words[1]
	m.listener.Store(words[4])
	options := []consumer.Option{
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{nameServer})),
		consumer.WithGroupName(words[2]),
		consumer.WithInstance(m.worker),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
	}
	for _, option := range words[5:] {
		key, text, _ := strings.Cut(option, "=")
		value, err := strconv.Atoi(text)
		must(option, err)
		switch key {
		case "threads":
			options = append(options, consumer.WithConsumeGoroutineNums(value))
		case "cache":
			options = append(options, consumer.WithPullThresholdForQueue(int64(value)))
		case "orderly":
			options = append(options, consumer.WithConsumerOrder(true), consumer.WithSuspendCurrentQueueTimeMillis(time.Second))
			m.failure = consumer.SuspendCurrentQueueAMoment
		case "retries":
			options = append(options, consumer.WithMaxReconsumeTimes(int32(value)))
		case "timeoutMinutes":
			options = append(options, consumer.WithConsumeTimeout(time.Duration(value)*time.Minute))
		}
	}
	var err error
	m.consumer, err = rocketmq.NewPushConsumer(options...)
	must("a push consumer", err)
	for _, subscription := range strings.Split(words[3], ",") {
		topic, tags, _ := strings.Cut(subscription, ":")
		selector := consumer.MessageSelector{Type: consumer.TAG, Expression: tags}
		must("a subscription", m.consumer.Subscribe(topic, selector, m.consume))
	}
	must("the consumer's start", m.consumer.Start())
}

func (m *member) consume(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	body := string(messages[0].Body)
	if strings.HasPrefix(body, "poison") {
		m.record("DYING", body)
		os.Exit(1)
	}
	behavior := m.listener.Load().(string)
	if strings.HasPrefix(body, "refused") || behavior == "fail" || behavior == "fail-first" && messages[0].ReconsumeTimes == 0 {
		m.record("REJECTED", body)
		return m.failure, nil
	}
	if behavior == "hang" || behavior == "hang-once" && m.listener.CompareAndSwap(behavior, "hangs-in-one") {
		m.record("HUNG", body)
		for strings.HasPrefix(m.listener.Load().(string), "hang") {
			time.Sleep(100 * time.Millisecond)
		}
	} else if millis, err := strconv.Atoi(behavior); err == nil {
		time.Sleep(time.Duration(millis) * time.Millisecond)
	}
	m.record("CONSUMED", body)
	return consumer.ConsumeSuccess, nil
}

func (m *member) record(word, text string) {
	_, err := fmt.Fprintln(m.journal, time.Now().UnixMilli(), m.name, word, m.worker, text)
	must("an entry of the journal", err)
}
