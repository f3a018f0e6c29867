module leaderlease.dev/bench/libraries

go 1.27.0

require leaderlease.dev/leaderlease v0.0.0

replace leaderlease.dev/leaderlease => ../../../clients/go
