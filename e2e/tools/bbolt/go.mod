module quorate.test/tools/bbolt

go 1.26.0

tool quorate.test/tools/bbolt

require go.etcd.io/bbolt v1.5.0

require golang.org/x/sys v0.49.0 // indirect
