// Command delay runs a command on a slow network and a slow disk:
//
//	delay ROUND_TRIP FSYNC COMMAND...
//
// The command gets a network namespace of its own, in which every packet waits for half of ROUND_TRIP.
// Each fsync and fdatasync of the command and its descendants waits for FSYNC, and then runs.
// The kernel holds both back, so the language and the libraries of a program make no difference.
// It needs root, ip, iptables and Linux 5.19, but not netem, which many virtual machines lack.
package main

import (
	"log"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A source holds events back in the kernel until they are passed.
type source interface {
	descriptor() int
	// take appends the ids of new events. It is called when the descriptor is readable.
	take(ids []uint64) []uint64
	pass(ids []uint64)
}

// A line passes the events of a source in order, each after the same delay.
type line struct {
	source
	delay time.Duration
	ids   []uint64
	due   []time.Time
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("delay: ")
	if len(os.Args) < 4 {
		log.Fatalf("got %q; usage: delay ROUND_TRIP FSYNC COMMAND..., for example delay 1ms 2ms sh", os.Args[1:])
	}
	roundTrip, err := time.ParseDuration(os.Args[1])
	check("ROUND_TRIP", err)
	fsync, err := time.ParseDuration(os.Args[2])
	check("FSYNC", err)

	// The namespace and the filter belong to this thread, and to the processes that it starts.
	runtime.LockOSThread()
	check("creating a network namespace, which needs root", unix.Unshare(unix.CLONE_NEWNET))
	lines := []*line{{source: holdPackets(), delay: roundTrip / 2}, {source: holdFsyncs(), delay: fsync}}
	command := exec.Command(os.Args[3], os.Args[4:]...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check("starting the command", command.Start())

	// A network does not slow down when its hosts are busy.
	priority := int32(1)
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_SCHED_SETSCHEDULER, 0, unix.SCHED_FIFO, uintptr(unsafe.Pointer(&priority))); errno != 0 {
		log.Printf("no real-time priority (%v): the delays will grow under load", errno)
	}
	go serve(lines)
	if err := command.Wait(); err != nil {
		os.Exit(max(1, command.ProcessState.ExitCode()))
	}
}

// serve waits in ppoll, because Go's timers can be a millisecond late.
func serve(lines []*line) {
	polled := make([]unix.PollFd, len(lines))
	for {
		wait := time.Second
		for i, l := range lines {
			polled[i] = unix.PollFd{Fd: int32(l.descriptor()), Events: unix.POLLIN}
			if len(l.due) > 0 {
				wait = min(wait, max(0, time.Until(l.due[0])))
			}
		}
		timeout := unix.NsecToTimespec(wait.Nanoseconds())
		if _, err := unix.Ppoll(polled, &timeout, nil); err != unix.EINTR {
			check("waiting", err)
		}
		for i, l := range lines {
			if polled[i].Revents&unix.POLLIN != 0 {
				l.ids = l.take(l.ids)
				for due := time.Now().Add(l.delay); len(l.due) < len(l.ids); {
					l.due = append(l.due, due)
				}
			}
			l.passDue(time.Now())
		}
	}
}

func (l *line) passDue(now time.Time) {
	count := 0
	for count < len(l.due) && !l.due[count].After(now) {
		count++
	}
	if count > 0 {
		l.pass(l.ids[:count])
		l.ids, l.due = l.ids[count:], l.due[count:]
	}
}

func check(what string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", what, err)
	}
}
