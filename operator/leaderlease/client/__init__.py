"""The client library: a sans-I/O session core, its asyncio transport, and the async and blocking SDKs."""
