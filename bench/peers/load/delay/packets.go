package main

import (
	"encoding/binary"
	"log"
	"os/exec"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// From linux/netfilter/nfnetlink_queue.h.
const (
	messagePacket       = unix.NFNL_SUBSYS_QUEUE<<8 | 0
	messageConfig       = unix.NFNL_SUBSYS_QUEUE<<8 | 2
	messageVerdictBatch = unix.NFNL_SUBSYS_QUEUE<<8 | 3

	configCommand, configParameters, configLengthMax, configMask, configFlags = 1, 2, 3, 4, 5

	commandBind      = 1
	copyMetadata     = 1
	flagKeepSegments = 4
	packetHeader     = 1
	verdictHeader    = 2
	verdictAccept    = 1
	// headerBytes is the size of nlmsghdr and nfgenmsg.
	headerBytes = 20
)

const (
	packetsMax      = 1 << 16
	socketBufferMax = 64 << 20
)

// packets holds the packets of this thread's network namespace in netfilter's queue 0. Their content is not copied.
type packets struct {
	socket int
	buffer [4096]byte
}

func holdPackets() *packets {
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	check("opening netfilter", err)
	check("enlarging the socket's buffer", unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, socketBufferMax))
	p := &packets{socket: socket}
	p.send(messageConfig,
		attribute(configCommand, []byte{commandBind, 0, 0, 0}),
		attribute(configParameters, []byte{0, 0, 0, 0, copyMetadata}),
		attribute(configLengthMax, bigEndian(packetsMax)),
		attribute(configMask, bigEndian(flagKeepSegments)),
		attribute(configFlags, bigEndian(flagKeepSegments)))
	for _, command := range [][]string{{"ip", "link", "set", "lo", "up"}, {"iptables", "-A", "OUTPUT", "-j", "NFQUEUE"}} {
		if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			log.Fatalf("%q: %v: %s", command, err, output)
		}
	}
	return p
}

func (p *packets) descriptor() int { return p.socket }

func (p *packets) take(ids []uint64) []uint64 {
	for {
		size, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(p.socket), uintptr(unsafe.Pointer(&p.buffer)), uintptr(len(p.buffer)), unix.MSG_DONTWAIT, 0, 0)
		if errno == unix.EAGAIN {
			return ids
		} else if errno != 0 {
			check("reading the queue of packets", errno) // ENOBUFS: packets were lost, which would falsify the figures.
		}
		// The kernel sends the header with the id as the first attribute.
		message := p.buffer[:size]
		if binary.NativeEndian.Uint16(message[4:]) != messagePacket || binary.NativeEndian.Uint16(message[headerBytes+2:]) != packetHeader {
			log.Fatalf("netfilter answered %x instead of a packet; the kernel needs CONFIG_NETFILTER_NETLINK_QUEUE", message)
		}
		ids = append(ids, uint64(binary.BigEndian.Uint32(message[headerBytes+unix.SizeofNlAttr:])))
	}
}

// pass accepts all packets up to the last id.
func (p *packets) pass(ids []uint64) {
	p.send(messageVerdictBatch, attribute(verdictHeader, append(bigEndian(verdictAccept), bigEndian(uint32(ids[len(ids)-1]))...)))
}

func (p *packets) send(kind uint16, attributes ...[]byte) {
	message := append(make([]byte, headerBytes), slices.Concat(attributes...)...)
	binary.NativeEndian.PutUint32(message, uint32(len(message)))
	binary.NativeEndian.PutUint16(message[4:], kind)
	binary.NativeEndian.PutUint16(message[6:], unix.NLM_F_REQUEST)
	_, err := unix.Write(p.socket, message)
	check("writing to netfilter", err)
}

func attribute(kind uint16, value []byte) []byte {
	header := binary.NativeEndian.AppendUint16(nil, uint16(unix.SizeofNlAttr+len(value)))
	padding := make([]byte, -len(value)&3)
	return slices.Concat(binary.NativeEndian.AppendUint16(header, kind), value, padding)
}

func bigEndian(value uint32) []byte { return binary.BigEndian.AppendUint32(nil, value) }
