import zlib

count = 16
print("shard", zlib.crc32("customer-42".encode()) * count >> 32)
