// Works only while its pod leads. In this folder: go build -o app . && ./app
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"leaderlease.dev/leaderlease"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	err := leaderlease.WhileLeader(ctx, func(ctx context.Context, lease *leaderlease.Lease) error {
		for lease.Check(300*time.Millisecond) == nil {
			log.Println("working in term", lease.Term)
			time.Sleep(200 * time.Millisecond)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
