package portal

import "golang.org/x/sys/unix"

func socketDelivery(fd int) (delivery, error) {
	// In this order, bytes that are acknowledged between the two calls are not counted twice.
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return delivery{}, err
	}
	waiting, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return delivery{}, err
	}
	// Before Linux 5.4 the window reads as 0. A packet that a local interface has dropped is not in flight either.
	closed := waiting > 0 && info.Unacked == 0 && info.Snd_wnd < info.Snd_mss
	return delivery{acknowledged: info.Bytes_acked, waiting: uint64(waiting), windowClosed: closed, mtu: info.Pmtu}, nil
}
