"""Issues an installation's certificates, reloads renewed files, and distributes new CAs to running pods."""
