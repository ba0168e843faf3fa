// The table of all decoders, and why some exported functions with the name of one have no entry.

import { backupStoreDecoders } from './backup-store-decoders.ts';
import type { Decoder } from './decoder.ts';
import { hostDecoders } from './host-decoders.ts';
import { mapDecoders } from './map-decoders.ts';
import { serverDecoders } from './server-decoders.ts';
import { serviceDecoders } from './service-decoders.ts';
import { sessionTableDecoders } from './session-decoders.ts';
import { typedDecoders } from './state-decoders.ts';
import { storeDecoders } from './store-decoders.ts';
import { streamDecoders } from './stream-decoders.ts';
import { wireDecoders } from './wire-decoders.ts';

export const decoders: readonly Decoder[] = [
  ...wireDecoders,
  ...typedDecoders,
  ...storeDecoders,
  ...backupStoreDecoders,
  ...hostDecoders,
  ...mapDecoders,
  ...sessionTableDecoders,
  ...serverDecoders,
  ...serviceDecoders,
  ...streamDecoders,
];

/** Exported functions called `decode…`, `read…` or `parse…` that no entry covers, and why. */
export const notFuzzed: Readonly<Record<string, string>> = {
  'base/written-text.ts#decodeTextFile': 'leaves it to TextDecoder; src/base/written-text.test.ts',
  'base/written-text.ts#decodeAsciiFile': 'leaves it to TextDecoder, which refuses nothing here',
  'base/written-text.ts#decodePemFile': 'only trims the lines that `decodeAsciiFile` gives',
  'offline/backup/continuous-source.ts#decodeRecordEntries':
    'reads runs of a record that has passed its checksum; the decoder of runs is fuzzed',
  'offline/backup/source.ts#decodeOrCorrupt': 'only gives an error its type',
  'node/shared/state-stream.ts#readAhead': 'copies the pieces of a snapshot without decoding them',
  'node-services/messages/outbox.ts#readOutboxPage': 'not from bytes: it asks the local replica',
  'node-services/calls/service-access.ts#parsedInTime': 'not from bytes: it limits a wait',
  'node-services/calls/typed-handles.ts#decodeAnswer': 'gives chunks to `tableIn`, which is fuzzed',
  'services/service/messages/receiver-input.ts#parseMessage':
    "not from bytes: it runs the application's schemas",
  'node/shared/apply-notes.ts#readNotes': 'reads files with the codec of `stops`',
  'base/bytes.ts#readUint53': 'its callers check that the bytes are there, and are fuzzed',
  'base/bytes.ts#readUint32': 'its callers check that the bytes are there, and are fuzzed',
  'cluster/system-state.ts#readmitted': 'not from bytes: what a readmission does to the state',
  'node/control/gossip/admissions.ts#readmitCommand': 'not from bytes: advice for operators',
  'node-services/events/subscription.ts#readPage':
    'asks a partition; the codec of the answer is fuzzed',
  'server/keys/leases/calls.ts#readLease': 'asks a partition; the codec of the answer is fuzzed',
  'node/shared/telemetry/probes.ts#readProbe': 'not from bytes: it counts a read',
  'node/shared/formats/meta.ts#decodeMetadata':
    'only gives an error its type; its callers are fuzzed',
  'node/replica/snapshots/pieces.ts#readPieceOf': 'not from bytes: it reads a file into a buffer',
  'node/replica/snapshots/piece-buffers.ts#readPiece':
    'reads a snapshot store, whose files are fuzzed',
  'node/control/members/readmission.ts#readmissionOf': 'not from bytes: what is under way',
  'node/control/members/readmission.ts#readmissionPayload': 'not from bytes: makes a payload',
  'node/control/members/readmission.ts#readmissionResult': 'not from bytes: what callers are told',
  'node/replica/lag/lagging-replica.ts#readFloor': 'not from bytes: the index that a read must see',
  'node/peers/clocks.ts#readPeerClocks': 'not from bytes: it asks the peers',
  'node/replica/calls/requests.ts#readHere': 'not from bytes: a read of a replica',
  'node/replica/calls/requests.ts#readAndUse': 'not from bytes: a read of a replica',
  'raft/raft.ts#readIndex': 'not from bytes: a read of the paper',
  'cli/demo/load.ts#readLinearizably': 'asks the nodes that the demo has started',
  'http/tokens.ts#readTokenFile': 'reads a file and gives its text on as it is',
  'net/written-file.ts#readWrittenBytes': 'reads a file up to a bound and gives it on as it is',
  'net/written-file.ts#readWrittenText':
    'reads a file in one of three encodings; src/base/written-text.test.ts',
  'testing/simulation/platform/disk-rows.ts#decodeLog':
    'of the simulated disk, which nobody else writes',
  'testing/simulation/clients/ways.ts#readBy': 'not from bytes: a read of a simulated client',
  'transport/rest/streams.ts#readWholeBody':
    'counts bytes and gives them on as they are; src/transport/inbound/hostile-peers.test.ts',
  'node-services/messages/outbox.ts#parseAsync': 'not from bytes: it asks a query',
  'node-services/messages/relay.ts#readOutbox': 'not from bytes: it asks a query',
  'node-services/calls/service-access.ts#parsedInput': 'not from bytes: it runs a schema',
  'http/services/validation-budget.ts#parsedWithinBudget': 'not from bytes: it runs a schema',
  'services/commands/schema.ts#parsed': 'not from bytes: it runs a schema of the application',
  'wal/engine/damage.ts#decodeOrThrowCorrupt':
    'only gives an error its type; its callers are fuzzed',
  'wal/files/files.ts#readingAhead': 'reads bytes and gives them on as they are',
  'wal/rocksdb/entries.ts#decodedRun': 'only gives an error its type; runs are fuzzed',
  'wal/rocksdb/entries.ts#readEntries':
    'joins runs, which are fuzzed; src/wal/rocksdb/entries.test.ts',
  'wal/rocksdb/entries.ts#readValue': 'reads a row and gives it on as it is',
  'wal/rocksdb/reader.ts#readRocksDbStore':
    'the files are those of RocksDB; its rows are fuzzed one by one, damaged files are in test/offline/reader.test.ts',
  'wal/rocksdb/record.ts#decodeRecord': 'chooses between decoders that are fuzzed',
  'wal/segment/entries.ts#readEntries':
    'joins runs, which are fuzzed; src/testing/contracts/wal/contract.ts',
  'wal/segment/store.ts#readFrom': 'reads bytes and gives them on as they are',
  'wal/sqlite/reader.ts#readSqliteStore':
    'the file is that of SQLite; its records are fuzzed one by one, damaged files are in test/offline/sqlite-reader.test.ts',
  'wal/sqlite/scan.ts#readBatchMark': 'reads a row, whose record is fuzzed',
  'wal/sqlite/store.ts#readRuns': 'reads rows and gives them on as they are',
};
