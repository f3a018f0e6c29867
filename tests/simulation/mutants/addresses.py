"""Mutants for address handling (F11), reconnection (F3) and how clients track cluster recoveries (F5).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from simulation.mutants.around import NO_RULE

PEERS = "node/test_addresses.py::test_"
DIVIDED = "node/engine/members/test_divided_members.py::test_"
ROUTES = "client/transport/test_routes.py::test_"
ERAS = ("client/core/test_eras.py",)
REDIAL = (f"{PEERS}missing_member_is_dialed_at_each_address_at_least_every_two_seconds",)
FOUND = (f"{PEERS}member_can_be_reached_at_its_configured_stored_or_advertised_address",)
TLS = (f"{ROUTES}token_is_sent_to_a_discovered_endpoint_only_after_tls_verification",)

ADDRESSES: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("the address in --peers is not dialled", NO_RULE, "addresses_to_dial",
     "(announced, configured, stored)", "(announced, stored)", FOUND),
    ("the stored address is not dialled", NO_RULE, "addresses_to_dial",
     "(announced, configured, stored)", "(announced, configured)", FOUND),
    ("the announced address is not dialled", NO_RULE, "Peers.on_hello",
     "link.announced = hello.address", "pass", FOUND),
    ("a member at this node's old address is not dialled", NO_RULE, "Peers.__init__",
     "one != Member(one.uuid, own.name, own.address)", "one.address != own.address",
     (f"{PEERS}members_reconnect_after_swapping_addresses",)),
    ("a connected member is dialled in search of another", NO_RULE, "PeerLink._call",
     " and not self._is_redundant(connection)", "",
     (f"{PEERS}dialing_an_absent_member_does_not_disconnect_another_member_at_that_address",)),
    ("a call for another member replaces a connection", NO_RULE, "Peers.on_hello",
     "if self._is_misdialled(hello):", "if False:",
     (f"{PEERS}connection_meant_for_another_member_does_not_replace_existing_one",)),
    ("a redial waits for the last attempt", NO_RULE, "PeerLink._until_next_round",
     "ROUND_MAX_S if self._calls", "SILENCE_MAX_S + ROUND_MAX_S if self._calls", REDIAL),
    ("the pause between redials has no limit", NO_RULE, "pause_s",
     "longest=BACKOFF_MAX_S", "longest=60.0", REDIAL),
    ("a redial waits for the name server", NO_RULE, "Names.connect",
     "for one in found if", "for one in () if", REDIAL),
    ("a node announces every address", NO_RULE, "own_endpoint",
     "peer_host if _is_unspecified(host) else host", "host",
     (f"{PEERS}node_advertises_a_reachable_address_instead_of_the_wildcard_address",)),
    ("a loopback address is announced to other machines", NO_RULE, "endpoint_for_remote",
     "is_local or not is_loopback(endpoint.address)", "True",
     (f"{PEERS}loopback_address_is_not_advertised_to_remote_hosts",)),
    ("a node of an earlier release gets endpoints", NO_RULE, "Peers._announce_on",
     " >= ENDPOINTS_LEVEL", " >= 0", (f"{PEERS}node_sends_clients_the_endpoints_of_the_current_members",)),
    ("a client of an earlier release gets endpoints", NO_RULE, "Server._announce_on",
     " >= ENDPOINTS_LEVEL", " >= 0", (f"{DIVIDED}endpoints_are_sent_only_to_clients_whose_protocol_supports_them",)),
    ("a removed node sends its caller away", NO_RULE, "Server.leave",
     "if not is_member:", "if False:",
     (f"{DIVIDED}removed_node_reports_the_result_of_its_removal_before_redirecting_the_caller",)),
    ("learners do not connect to each other", NO_RULE, "Peers.on_message",
     "self.connect(learner)", "pass", (f"{PEERS}learners_added_together_connect_to_each_other",)),
    ("members that cannot reach each other are chosen", NO_RULE, "MemberChanges._prepare",
     "if self._waits_for_connections(change, now_ms):", "if False:",
     (f"{DIVIDED}member_removal_is_rejected_if_remaining_members_cannot_reach_each_other",)),
    ("a dry run ignores missing connections", NO_RULE, "MemberChanges.change",
     "self._check_connected(target)", "pass",
     (f"{DIVIDED}member_removal_is_rejected_if_remaining_members_cannot_reach_each_other",)),
    ("a member without a report counts as disconnected", NO_RULE, "why_divided",
     "(reached := reaches.get(one.uuid)) is not None", "(reached := reaches.get(one.uuid) or ()) is not None",
     (f"{DIVIDED}membership_change_proceeds_if_older_members_do_not_report_reachability",)),
    ("a client learns no endpoints", NO_RULE, "Session._handle",
     "self._learns and not", "False and not",
     (f"{ROUTES}token_is_not_sent_to_a_discovered_endpoint_without_tls",)),
    ("a client for one node moves to another", NO_RULE, "Session._handle",
     "self._learns and not", "not", (f"{ROUTES}client_pinned_to_one_node_ignores_the_endpoints_of_other_members",)),
    ("a learned endpoint gets the token without TLS", NO_RULE, "Route.may_get_token",
     "has_tls or not self.is_learned", "True",
     (f"{ROUTES}token_is_not_sent_to_a_discovered_endpoint_without_tls",)),
    ("the certificate of a learned address is not compared", NO_RULE, "Routes._routes_to",
     "not self._compares_names or not _is_address(endpoint.host)", "True", TLS),
    ("a client learns any number of endpoints", NO_RULE, "Routes.learn",
     "[:LEARNED_MAX]", "", (f"{ROUTES}invalid_and_excess_endpoints_are_ignored",)),
    ("a client returns to an earlier era", NO_RULE, "why_unusable", "if hello.era < known.era:", "if False:", ERAS),
    ("a client forgets an era that a node does not state", NO_RULE, "remembered",
     "max(hello.era, known.era)", "hello.era", ERAS),
    ("a client forgets an origin that a node does not state", NO_RULE, "remembered", "origin=origin, ", "", ERAS),
)  # fmt: skip
