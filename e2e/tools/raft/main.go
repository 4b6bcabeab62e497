// Command raft-nodes runs nodes of etcd's Raft library for dev/raft-simulator, which owns their clocks, disks and
// network. Its src/etcd.rs describes the frames on standard input and output.
package main

import (
	"bufio"
	cryptorand "crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

const (
	opConfigure byte = iota
	opStart
	opMessage
	opTick
	opUnreachable
	opSnapshotSent
	opPurge
	opAdvance
	opReady
	opRead
	opIdle
	opPanic
)

var (
	input  = bufio.NewReader(os.Stdin)
	output = bufio.NewWriter(os.Stdout)
	config raft.Config
	nodes  = map[uint64]*node{}
)

type node struct {
	*raft.RawNode
	storage *storage
	// The Ready that the simulated disk hasn't synced yet.
	unsynced *raft.Ready
}

// storage serves snapshots of the applied state, as etcd does.
type storage struct {
	*raft.MemoryStorage
	saved   *pb.HardState
	members *pb.ConfState
	applied uint64
}

func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return s.saved, s.members, nil
}

func (s *storage) Snapshot() (*pb.Snapshot, error) {
	term, err := s.Term(s.applied)
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: s.members, Index: new(s.applied), Term: &term}}, err
}

func main() {
	defer func() {
		if reason := recover(); reason != nil {
			send(opPanic, &pb.Message{Context: fmt.Append(nil, reason)})
			check(output.Flush())
		}
	}()
	header := make([]byte, 5)
	for {
		if _, err := io.ReadFull(input, header); err != nil {
			return
		}
		body, message := make([]byte, binary.LittleEndian.Uint32(header[1:])), &pb.Message{}
		must(io.ReadFull(input, body))
		check(proto.Unmarshal(body, message))
		handle(header[0], message)
	}
}

func handle(op byte, m *pb.Message) {
	n := nodes[m.GetTo()]
	switch op {
	case opConfigure:
		configure(m)
	case opStart:
		nodes[m.GetTo()] = start(m)
	case opMessage:
		// The errors mean that a proposal or a non-member's response was dropped.
		_ = n.Step(m)
	case opTick:
		n.Tick()
	case opUnreachable:
		n.ReportUnreachable(m.GetFrom())
	case opSnapshotSent:
		status := raft.SnapshotFinish
		if m.GetReject() {
			status = raft.SnapshotFailure
		}
		n.ReportSnapshot(m.GetFrom(), status)
	case opPurge:
		if n.storage.applied >= must(n.storage.FirstIndex()) {
			check(n.storage.Compact(n.storage.applied))
		}
	case opAdvance:
		n.advance(m)
	case opReady:
		n.ready()
		check(output.Flush())
	}
}

func configure(m *pb.Message) {
	// The library draws its election timeouts from this reader.
	var seed [32]byte
	copy(seed[:], m.Context)
	cryptorand.Reader = rand.NewChaCha8(seed)
	config = raft.Config{
		ElectionTick:             int(m.GetTerm()),
		HeartbeatTick:            1,
		MaxSizePerMsg:            m.GetIndex(),
		MaxCommittedSizePerReady: 1 << 20,
		MaxInflightMsgs:          512,
		CheckQuorum:              true,
		PreVote:                  !m.GetReject(),
		Logger:                   &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}
}

func start(m *pb.Message) *node {
	s := &storage{
		MemoryStorage: raft.NewMemoryStorage(),
		saved:         &pb.HardState{Term: m.Term, Vote: m.From, Commit: m.Commit},
		members:       pb.EnsureConfState(m.Snapshot.Metadata.ConfState),
		applied:       m.Snapshot.Metadata.GetIndex(),
	}
	if m.GetIndex() > 0 {
		check(s.ApplySnapshot(&pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: m.Index, Term: m.LogTerm}}))
	}
	check(s.Append(m.Entries))
	own := config
	own.ID, own.Storage, own.Applied = m.GetTo(), s, s.applied
	return &node{RawNode: must(raft.NewRawNode(&own)), storage: s}
}

func (n *node) ready() {
	if !n.HasReady() {
		send(opIdle, &pb.Message{})
		return
	}
	ready, status := n.Ready(), n.BasicStatus()
	n.unsynced = &ready
	for _, message := range ready.Messages {
		send(opMessage, message)
	}
	for _, read := range ready.ReadStates {
		send(opRead, &pb.Message{Index: &read.Index, Context: read.RequestCtx})
	}
	var committed *uint64
	if count := len(ready.CommittedEntries); count > 0 {
		committed = ready.CommittedEntries[count-1].Index
	}
	send(opReady, &pb.Message{
		To: &status.Lead, Term: status.Term, From: status.Vote, Commit: status.Commit,
		Entries: ready.Entries, Snapshot: ready.Snapshot, Index: committed,
	})
}

func (n *node) advance(m *pb.Message) {
	if snapshot := n.unsynced.Snapshot; !raft.IsEmptySnap(snapshot) {
		check(n.storage.ApplySnapshot(snapshot))
		n.storage.members = snapshot.Metadata.ConfState
	}
	check(n.storage.Append(n.unsynced.Entries))
	n.storage.applied = m.GetIndex()
	for _, entry := range m.Entries {
		change := &pb.ConfChange{}
		check(proto.Unmarshal(entry.Data, change))
		n.storage.members = n.ApplyConfChange(change)
	}
	n.Advance(*n.unsynced)
	n.unsynced = nil
}

func send(op byte, m *pb.Message) {
	body := must(proto.Marshal(m))
	must(output.Write(binary.LittleEndian.AppendUint32([]byte{op}, uint32(len(body)))))
	must(output.Write(body))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
