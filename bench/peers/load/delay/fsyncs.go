package main

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// fsyncs is the descriptor on which seccomp reports the calls that it holds back.
type fsyncs int

// seccomp_notif and seccomp_notif_resp of linux/seccomp.h.
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	response struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

func holdFsyncs() fsyncs {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without WAIT_KILLABLE_RECV, a signal would begin the wait again, and Go programs send themselves many.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		check("installing the seccomp filter, which needs Linux 5.19", errno)
	}
	return fsyncs(listener)
}

func (f fsyncs) descriptor() int { return int(f) }

func (f fsyncs) take(ids []uint64) []uint64 {
	var call notification
	if f.control(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) {
		return append(ids, call.id)
	}
	return ids
}

func (f fsyncs) pass(ids []uint64) {
	for _, id := range ids {
		f.control(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}))
	}
}

// control returns false if the caller was interrupted or killed meanwhile.
func (f fsyncs) control(request uintptr, argument unsafe.Pointer) bool {
	for {
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(f), request, uintptr(argument)); errno {
		case 0:
			return true
		case unix.ENOENT:
			return false
		case unix.EINTR:
		default:
			check("talking to seccomp", errno)
		}
	}
}
