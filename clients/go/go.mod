module leaderlease.dev/leaderlease

go 1.27.0
