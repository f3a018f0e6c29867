"""Mutants of addresses (F11), redialling (F3) and a client's eras (F5). The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

PEERS = "node/test_addresses.py::test_"
DIVIDED = "node/engine/members/test_divided_members.py::test_"
ROUTES = "client/transport/test_routes.py::test_"
ERAS = ("client/core/test_eras.py",)
REDIAL = (f"{PEERS}a_missing_member_is_dialled_every_two_seconds_at_each_address",)
FOUND = (f"{PEERS}a_member_is_found_at_whichever_address_is_right",)
TLS = (f"{ROUTES}a_learned_address_gets_the_token_only_after_the_tls_checks_of_the_own_endpoints",)

ADDRESSES: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("the address in --peers is not dialled", BESIDES, "addresses_to_dial",
     "(announced, configured, stored)", "(announced, stored)", FOUND),
    ("the stored address is not dialled", BESIDES, "addresses_to_dial",
     "(announced, configured, stored)", "(announced, configured)", FOUND),
    ("the announced address is not dialled", BESIDES, "Peers.on_hello",
     "link.announced = hello.address", "pass", FOUND),
    ("a member at this node's old address is not dialled", BESIDES, "Peers.__init__",
     "one != Member(one.uuid, own.name, own.address)", "one.address != own.address",
     (f"{PEERS}members_that_swapped_their_addresses_find_each_other",)),
    ("a connected member is dialled in search of another", BESIDES, "PeerLink._call",
     " and not self._is_redundant(connection)", "",
     (f"{PEERS}the_search_for_a_missing_member_does_not_disturb_the_member_that_has_its_address",)),
    ("a call for another member replaces a connection", BESIDES, "Peers.on_hello",
     "if self._is_misdialled(hello):", "if False:", (f"{PEERS}a_call_for_another_member_replaces_no_connection",)),
    ("a redial waits for the last attempt", BESIDES, "PeerLink._until_next_round",
     "ROUND_MAX_S if self._calls", "SILENCE_MAX_S + ROUND_MAX_S if self._calls", REDIAL),
    ("the pause between redials has no limit", BESIDES, "pause_s",
     "longest=BACKOFF_MAX_S", "longest=60.0", REDIAL),
    ("a redial waits for the name server", BESIDES, "Names.connect",
     "for one in found if", "for one in () if", REDIAL),
    ("a node announces every address", BESIDES, "own_endpoint",
     "peer_host if _is_unspecified(host) else host", "host",
     (f"{PEERS}a_node_announces_an_address_that_can_be_dialled",)),
    ("a loopback address leaves its machine", BESIDES, "endpoint_for_remote",
     "is_local or not is_loopback(endpoint.address)", "True",
     (f"{PEERS}a_loopback_address_does_not_leave_its_machine",)),
    ("a node of an earlier release gets endpoints", BESIDES, "Peers._announce_on",
     " >= ENDPOINTS_LEVEL", " >= 0", (f"{PEERS}a_node_tells_clients_where_the_latest_members_serve",)),
    ("a client of an earlier release gets endpoints", BESIDES, "Server._announce_on",
     " >= ENDPOINTS_LEVEL", " >= 0", (f"{DIVIDED}clients_get_the_endpoints_if_their_level_knows_them",)),
    ("a removed node sends its caller away", BESIDES, "Server.leave",
     "if not is_member:", "if False:", (f"{DIVIDED}a_removed_node_keeps_the_caller_until_it_has_the_outcome",)),
    ("learners do not connect to each other", BESIDES, "Peers.on_message",
     "self.connect(learner)", "pass", (f"{PEERS}the_learners_of_one_change_connect_to_each_other",)),
    ("members that cannot reach each other are chosen", BESIDES, "MemberChanges._prepare",
     "if self._waits_for_connections(change, now_ms):", "if False:",
     (f"{DIVIDED}removing_the_member_that_joins_the_others_is_refused",)),
    ("a dry run ignores missing connections", BESIDES, "MemberChanges.change",
     "self._check_connected(target)", "pass", (f"{DIVIDED}removing_the_member_that_joins_the_others_is_refused",)),
    ("a member without a report reaches nobody", BESIDES, "why_divided",
     "(reached := reaches.get(one.uuid)) is not None", "(reached := reaches.get(one.uuid) or ()) is not None",
     (f"{DIVIDED}members_of_earlier_releases_report_nothing_and_block_no_change",)),
    ("a client learns no endpoints", BESIDES, "Session._handle",
     "self._learns and not", "False and not",
     (f"{ROUTES}a_holder_moves_to_a_learned_member_and_sends_no_token_without_tls",)),
    ("a client for one node moves to another", BESIDES, "Session._handle",
     "self._learns and not", "not", (f"{ROUTES}a_client_for_one_node_learns_nothing",)),
    ("a learned endpoint gets the token without TLS", BESIDES, "Route.may_get_token",
     "has_tls or not self.is_learned", "True",
     (f"{ROUTES}a_holder_moves_to_a_learned_member_and_sends_no_token_without_tls",)),
    ("the certificate of a learned address is not compared", BESIDES, "Routes._routes_to",
     "not self._compares_names or not _is_address(endpoint.host)", "True", TLS),
    ("a client learns any number of endpoints", BESIDES, "Routes.learn",
     "[:LEARNED_MAX]", "", (f"{ROUTES}invalid_and_excess_endpoints_are_ignored",)),
    ("a client returns to an earlier era", BESIDES, "why_unusable", "if hello.era < known.era:", "if False:", ERAS),
    ("a client forgets an era that a node does not state", BESIDES, "remembered",
     "max(hello.era, known.era)", "hello.era", ERAS),
    ("a client forgets an origin that a node does not state", BESIDES, "remembered", "origin=origin, ", "", ERAS),
)  # fmt: skip
