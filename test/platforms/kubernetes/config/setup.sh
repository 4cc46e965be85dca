# The node runs this at each boot. QEMU's user-mode network knows one subnet, so the pods are in it, behind proxy ARP.
modprobe -a virtio_net overlay veth loop
ip address add 10.0.2.15/25 dev eth0
ip link set eth0 up
ip route add default via 10.0.2.2
sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.eth0.proxy_arp=1 net.ipv4.neigh.eth0.proxy_delay=0 net.ipv6.conf.default.disable_ipv6=1
