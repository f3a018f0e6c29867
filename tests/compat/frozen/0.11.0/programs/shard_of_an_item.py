import zlib

count = 16
print("shard", zlib.crc32(b"customer-42") * count >> 32)
