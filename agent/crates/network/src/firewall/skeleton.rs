//! The chains that never change, and the declarations of their sets and maps.

// `priority filter - 5` runs our chains before the host's own ones, which can still drop.
// Packets of entry nodes are routed, except neighbor advertisements, which are void after a router (RFC 4861, 7.1.2).
// The use of packet priorities and `clamp_mss` are explained in `tunnel`.
pub(super) const SKELETON: &str = r#"table inet TABLE {
	set bridges { type ifname; }
	set bridges6 { type ifname; }
	set internal { type ifname; }
	set same_bridge { type ifname . ifname; }
	set inter_container { type ifname . ifname; }
	set forward_blocked { type ifname; }
	set forward_blocked6 { type ifname; }
	set host_interfaces { type ifname; }
	set same_host_interface { type ifname . ifname; }
	set hairpin { type ipv4_addr . ipv4_addr; }
	set hairpin6 { type ipv6_addr . ipv6_addr; }
	set on_two_networks { type ifname . ipv4_addr; }
	set on_two_networks6 { type ifname . ipv6_addr; }
	set in_host_network { type ipv4_addr; }
	set in_host_network6 { type ipv6_addr; }
	set masquerade_from { type ipv4_addr; flags interval; }
	set masquerade_from6 { type ipv6_addr; flags interval; }
	set published { type ipv4_addr . inet_proto . inet_service; }
	set published6 { type ipv6_addr . inet_proto . inet_service; }
	map virtual_address { type ipv4_addr : ipv4_addr; }
	map virtual_address6 { type ipv6_addr : ipv6_addr; }
	map tcp_any { type inet_service : ipv4_addr . inet_service; }
	map tcp_any6 { type inet_service : ipv6_addr . inet_service; }
	map udp_any { type inet_service : ipv4_addr . inet_service; }
	map udp_any6 { type inet_service : ipv6_addr . inet_service; }
	map tcp_on { type ipv4_addr . inet_service : ipv4_addr . inet_service; }
	map tcp_on6 { type ipv6_addr . inet_service : ipv6_addr . inet_service; }
	map udp_on { type ipv4_addr . inet_service : ipv4_addr . inet_service; }
	map udp_on6 { type ipv6_addr . inet_service : ipv6_addr . inet_service; }
	map tcp_ingress { type inet_service : verdict; }
	map tcp_ingress6 { type inet_service : verdict; }
	map udp_ingress { type inet_service : verdict; }
	map udp_ingress6 { type inet_service : verdict; }
	map tcp_ingress_on { type ipv4_addr . inet_service : verdict; }
	map tcp_ingress_on6 { type ipv6_addr . inet_service : verdict; }
	map udp_ingress_on { type ipv4_addr . inet_service : verdict; }
	map udp_ingress_on6 { type ipv6_addr . inet_service : verdict; }
	map restricted { type inet_proto . inet_service : verdict; }
	map restricted6 { type inet_proto . inet_service : verdict; }
	map restricted_on { type ipv4_addr . inet_proto . inet_service : verdict; }
	map restricted_on6 { type ipv6_addr . inet_proto . inet_service : verdict; }
	map overlay_source { type ipv4_addr : ipv4_addr; }
	map overlay_source6 { type ipv6_addr : ipv6_addr; }
	set container_subnets { type ipv4_addr; flags interval; }
	set container_subnets6 { type ipv6_addr; flags interval; }
	set preserving_source { type ipv4_addr; }
	set preserving_source6 { type ipv6_addr; }
	map entry_mark { type ifname . ether_addr : mark; }
	map entry_zone { typeof iifname . ether saddr : ct zone; }
	set entry_marks { type mark; }
	set tunnel_ports { type inet_service; }
	set encrypted_ports { type inet_service; }
	map tunnel_peers { typeof ip saddr . @th,96,24 : meta priority; }
	map tunnel_peers6 { typeof ip6 saddr . @th,96,24 : meta priority; }
	set relayed_ports { type inet_proto . inet_service; }

	chain raw {
		type filter hook prerouting priority raw; policy accept;
		iifname @bridges ip daddr 127.0.0.0/8 drop
		iifname @bridges ip saddr 127.0.0.0/8 drop
		iifname @bridges ip6 daddr ::1 drop
		iifname @bridges ip6 saddr ::1 drop
	}
	chain entry_zone {
		type filter hook prerouting priority raw; policy accept;
		ct original zone set iifname . ether saddr map @entry_zone
	}
	chain entry_mark {
		type filter hook prerouting priority mangle; policy accept;
		ct state new ct mark set iifname . ether saddr map @entry_mark
	}
	chain clamp_mss {
		type filter hook prerouting priority mangle; policy accept;
		meta priority != none iifname @bridges tcp flags & (syn | ack) == syn | ack ct status dnat tcp option maxseg size set 1160
	}
	chain filter_sources {
		type filter hook prerouting priority mangle; policy accept;
		ct direction reply accept
		meta nfproto ipv4 meta l4proto . th dport vmap @restricted
		meta nfproto ipv6 meta l4proto . th dport vmap @restricted6
		ip daddr . meta l4proto . th dport vmap @restricted_on
		ip6 daddr . meta l4proto . th dport vmap @restricted_on6
	}
	chain publish {
		meta nfproto ipv6 goto publish6
		meta l4proto tcp dnat ip to ip daddr . tcp dport map @tcp_on
		meta l4proto tcp dnat ip to tcp dport map @tcp_any
		meta l4proto udp dnat ip to ip daddr . udp dport map @udp_on
		meta l4proto udp dnat ip to udp dport map @udp_any
		ip daddr . tcp dport vmap @tcp_ingress_on
		tcp dport vmap @tcp_ingress
		ip daddr . udp dport vmap @udp_ingress_on
		udp dport vmap @udp_ingress
	}
	chain publish6 {
		meta l4proto tcp dnat ip6 to ip6 daddr . tcp dport map @tcp_on6
		meta l4proto tcp dnat ip6 to tcp dport map @tcp_any6
		meta l4proto udp dnat ip6 to ip6 daddr . udp dport map @udp_on6
		meta l4proto udp dnat ip6 to udp dport map @udp_any6
		ip6 daddr . tcp dport vmap @tcp_ingress_on6
		tcp dport vmap @tcp_ingress6
		ip6 daddr . udp dport vmap @udp_ingress_on6
		udp dport vmap @udp_ingress6
	}
	chain prerouting {
		type nat hook prerouting priority dstnat; policy accept;
		ip daddr 127.0.0.0/8 return
		fib daddr type local jump publish
	}
	chain output {
		type nat hook output priority -100; policy accept;
		ip6 daddr ::1 return
		dnat ip to ip daddr map @virtual_address
		dnat ip6 to ip6 daddr map @virtual_address6
		fib daddr type local jump publish
	}
	chain input {
		type filter hook input priority filter - 5; policy accept;
		meta nfproto ipv4 iifname @bridges ct state != established fib saddr type local fib daddr type local drop
		iifname @internal meta l4proto . th dport @relayed_ports drop
		udp dport @tunnel_ports iifname != "whxg*" iifname != @bridges goto from_peer
		udp dport @encrypted_ports iifname "whxg*" goto from_peer
		udp dport @tunnel_ports drop
		udp dport @encrypted_ports drop
		iifname "whxg*" drop
	}
	chain from_peer {
		meta priority set ip saddr . @th,96,24 map @tunnel_peers accept
		meta priority set ip6 saddr . @th,96,24 map @tunnel_peers6 accept
		drop
	}
	chain leaving {
		type filter hook output priority filter - 5; policy accept;
		ip6 daddr fd77:6861:7266::/64 oifname != "whxg*" drop
		meta priority 7768:10 accept
		udp dport @tunnel_ports oifname != @bridges drop
		udp dport @encrypted_ports oifname "whxg*" drop
	}
	chain translated {
		type filter hook postrouting priority srcnat + 5; policy accept;
		udp dport @tunnel_ports meta priority != 7768:10 oifname != @bridges ct status snat,dnat drop
	}
	chain forward {
		type filter hook forward priority filter - 5; policy accept;
		iifname "whxg*" drop
		oifname "whxg*" drop
		iifname . oifname @same_host_interface accept
		meta nfproto ipv4 iifname @forward_blocked oifname @host_interfaces drop
		meta nfproto ipv6 iifname @forward_blocked6 oifname @host_interfaces drop
		iifname != @bridges oifname != @bridges accept
		meta nfproto ipv6 iifname @bridges iifname != @bridges6 drop
		meta nfproto ipv6 oifname @bridges oifname != @bridges6 drop
		ct state established,related accept
		ct state invalid drop
		iifname . oifname @inter_container accept
		iifname @internal drop
		oifname @internal drop
		ct status dnat ip daddr . meta l4proto . th dport @published accept
		ct status dnat ip6 daddr . meta l4proto . th dport @published6 accept
		iifname . oifname @same_bridge ct mark @entry_marks ip daddr . meta l4proto . th dport @published accept
		iifname . oifname @same_bridge ct mark @entry_marks ip6 daddr . meta l4proto . th dport @published6 accept
		iifname @bridges oifname != @bridges accept
		drop
	}
	chain postrouting {
		type nat hook postrouting priority srcnat; policy accept;
		meta l4proto udp ip daddr @in_host_network ip saddr != @container_subnets masquerade
		meta l4proto udp ip6 daddr @in_host_network6 ip6 saddr != @container_subnets6 masquerade
		ct status dnat ip daddr @preserving_source ip saddr . ip daddr != @hairpin ip saddr != @container_subnets fib saddr type != local accept
		ct status dnat ip6 daddr @preserving_source6 ip6 saddr . ip6 daddr != @hairpin6 ip6 saddr != @container_subnets6 fib saddr type != local accept
		ct status dnat snat ip to ip daddr map @overlay_source
		ct status dnat snat ip6 to ip6 daddr map @overlay_source6
		oifname @bridges fib saddr type local snat ip to ip daddr map @overlay_source
		oifname @bridges fib saddr type local snat ip6 to ip6 daddr map @overlay_source6
		ip saddr 127.0.0.0/8 oifname @bridges masquerade
		ct status dnat iifname . oifname @same_bridge masquerade
		ct status dnat iifname . ip daddr @on_two_networks masquerade
		ct status dnat iifname . ip6 daddr @on_two_networks6 masquerade
		ct status dnat ip saddr . ip daddr @hairpin masquerade
		ct status dnat ip6 saddr . ip6 daddr @hairpin6 masquerade
		ip saddr @masquerade_from oifname != @bridges masquerade
		ip6 saddr @masquerade_from6 oifname != @bridges masquerade
	}
}
table bridge TABLE {
	set veths { type ifname; }
	set pinned { type ifname . ether_addr . ipv4_addr; }
	set pinned6 { type ifname . ether_addr . ipv6_addr; }
	set advertisable { typeof iifname . ether saddr . @th,64,128; }
	set node_macs { type ether_addr; }
	map tunnel_mac { type ifname : ether_addr; }
	map tunnel_gateway_mac { type ifname : ether_addr; }
	set entry_nodes { type ifname . ether_addr; }
	set tunnels { type ifname; }
	set from_members { typeof iifname . meta priority; }
	set from_ingress_nodes { typeof iifname . meta priority; }
	set ingress_targets { type ipv4_addr . inet_proto . inet_service; }
	set ingress_targets6 { type ipv6_addr . inet_proto . inet_service; }
	set container_subnets { type ipv4_addr; flags interval; }
	set container_subnets6 { type ipv6_addr; flags interval; elements = { ::/128, fe80::/10 } }

	chain prerouting {
		type filter hook prerouting priority filter; policy accept;
		iifname @tunnels iifname . meta priority != @from_members jump from_non_member
		ether daddr @node_macs meta pkttype set host
		iifname @tunnels icmpv6 type nd-neighbor-advert accept
		ether type { ip, ip6 } iifname . ether saddr @entry_nodes ether daddr set iifname map @tunnel_gateway_mac meta pkttype set host
		iifname != @veths accept
		ether type ip iifname . ether saddr . ip saddr @pinned accept
		ether type arp iifname . ether saddr . arp saddr ip @pinned accept
		ether type ip6 iifname . ether saddr . ip6 saddr @pinned6 jump pinned6
		drop
	}
	chain from_non_member {
		meta priority none ether type arp return
		meta priority none icmpv6 type nd-neighbor-advert return
		meta priority 7768:10 icmp type destination-unreachable return
		meta priority 7768:10 icmpv6 type packet-too-big return
		iifname . meta priority != @from_ingress_nodes drop
		ip daddr . meta l4proto . th dport @ingress_targets return
		ip6 daddr . meta l4proto . th dport @ingress_targets6 return
		ip frag-off & 0x1fff != 0 return
		ether type ip6 frag frag-off != 0 return
		icmp type destination-unreachable return
		icmpv6 type destination-unreachable return
		icmpv6 type packet-too-big return
		drop
	}
	chain pinned6 {
		icmpv6 type { nd-router-advert, nd-redirect } drop
		icmpv6 type nd-neighbor-advert iifname . ether saddr . @th,64,128 != @advertisable drop
		accept
	}
	chain postrouting {
		type filter hook postrouting priority filter; policy accept;
		oifname @tunnels meta priority set 7768:10
		ether type ip ip saddr != @container_subnets ether saddr set oifname map @tunnel_mac
		ether type ip6 ip6 saddr != @container_subnets6 ether saddr set oifname map @tunnel_mac
	}
}
"#;
