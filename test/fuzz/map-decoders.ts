// The decoders that are described by codecs: the partition map, its entries in logs, and the calls
// between nodes.

import { bundleCodec } from '../../src/backup/bundles.ts';
import { layoutCodec, recordCodec } from '../../src/backup/format.ts';
import { type Codec, decode, encode } from '../../src/base/codec.ts';
import { type MapCommand, nextMap } from '../../src/cluster/map-commands.ts';
import { mapCodec, mapCommandCodec, rangeStepCodec } from '../../src/cluster/map-format.ts';
import { genesisState } from '../../src/cluster/system-state.ts';
import { storedFieldsCodec } from '../../src/node/added-fields.ts';
import { healthCodec } from '../../src/node/api/diagnosis/health-rules.ts';
import { diagnosisTopic } from '../../src/node/api/diagnosis/inquiry.ts';
import { sections } from '../../src/node/api/diagnosis/sections.ts';
import { lastEndpointsCodec } from '../../src/node/control/gossip/last-endpoints.ts';
import { copiesTopic } from '../../src/node/control/partitions/copies-check.ts';
import { machinesTopic } from '../../src/node/control/partitions/machine-calls.ts';
import { stopNotesCodec } from '../../src/node/replays.ts';
import { boundsTopic } from '../../src/node/replica/calls/log-bounds.ts';
import { writeTopic } from '../../src/node/replica/calls/remote.ts';
import { compareTopic } from '../../src/node/replica/divergence/leader-comparison.ts';
import { outcomesTopic } from '../../src/node/replica/divergence/outcome-exchange.ts';
import { sampleTopic } from '../../src/node/replica/divergence/state-sample.ts';
import { doubtsCodec } from '../../src/node/replica/divergence/stored-divergences.ts';
import { pageTopic } from '../../src/node/replica/feed/log-pages.ts';
import { strandedTopic } from '../../src/node/replica/index.ts';
import { progressTopic } from '../../src/node/replica/lag/surveys.ts';
import { noticeTopic } from '../../src/node/replica/memory/notices.ts';
import { roomTopic } from '../../src/node/replica/memory/workflow-room.ts';
import { demandTopic } from '../../src/node/replica/services/steps/demands.ts';
import { agesCodec } from '../../src/node/replica/sessions/ages.ts';
import { noticesCodec } from '../../src/node/replica/sleep/pulses.ts';
import { newMemoryWatch } from '../../src/node/replica/state/memory.ts';
import { codeRecordCodec, codeReportCodec } from '../../src/node/shared/formats/code-record.ts';
import { membersRecordCodec } from '../../src/node/shared/formats/earlier-members.ts';
import { holdsCodec } from '../../src/node/shared/formats/holds.ts';
import { logMarksCodec } from '../../src/node/shared/formats/log-marks.ts';
import { recoveredStoreCodec } from '../../src/node/shared/formats/recovered-store.ts';
import { skipsCodec, stopsCodec } from '../../src/node/shared/formats/skips.ts';
import { spacesCodec } from '../../src/node/shared/formats/spaces.ts';
import { endsTopic } from '../../src/node-backup/known-ends.ts';
import { surveyTopic } from '../../src/node-backup/member-survey.ts';
import { packCut } from '../../src/node-backup/memory-format.ts';
import { silenceTopic } from '../../src/node-backup/paused.ts';
import { memoryTopic } from '../../src/node-backup/progress-exchange.ts';
import { serviceStepCodec } from '../../src/ports/service-steps.ts';
import { emptyConfState } from '../../src/raft/types.ts';
import {
  entriesCodec,
  leasesCodec,
  requestCodec,
  valueCodec,
} from '../../src/server/keys/store/requests.ts';
import { pageCodec, watchQueryCodec } from '../../src/server/keys/store/watch-queries.ts';
import { sampleLayout, sampleMemory, sampleRecord } from '../support/sample-backup.ts';
import { sampleNodeReport, sampleReplicaReport } from '../support/sample-reports.ts';
import { type Decoder, decoderOf } from './decoder.ts';

function described<Value>(
  name: string,
  codec: Codec<Value>,
  samples: readonly NoInfer<Value>[],
): Decoder {
  return decoderOf({
    name,
    covers: ['base/codec.ts#decode'],
    form: 'bytes',
    samples: samples.map((sample) => encode(codec, sample)),
    throws: ['MalformedBytesError'],
    bytesPerByte: 512,
    weight: 0.5,
    decode: (bytes) => decode(codec, bytes),
    encode: (value) => encode(codec, value),
  });
}

const system = genesisState(new Map([['a', undefined]]), 3);
const replicas = { voters: [1], learners: [] };
const commands: readonly MapCommand[] = [
  { kind: 'create', placement: { replicationFactor: 1, labels: ['ssd'] }, ...replicas },
  { kind: 'split', partitionId: 1, atHash: 70_000 },
  { kind: 'merge', targetId: 2, sourceId: 3 },
  { kind: 'sites', sites: [{ nodeId: 'a', zone: 'eu-1', labels: ['ssd'] }] },
];
const map = commands.reduce((present, command) => nextMap(present, command, system), system.map);
const machineCommands: readonly MapCommand[] = [
  { kind: 'nameMachine', name: 'shop' },
  {
    kind: 'addMachine',
    name: 'shows',
    partitionCount: 2,
    replicas: [replicas],
    dropsUnnamed: true,
  },
  { kind: 'removeMachine', name: 'shop' },
];
const namedMap = machineCommands.reduce(
  (present, each) => nextMap(present, each, system),
  system.map,
);
const logCommands: readonly MapCommand[] = [
  {
    kind: 'createLog',
    log: { name: 'shop/orders', keep: { bytes: 70_000 } },
    placement: { replicationFactor: undefined, labels: [] },
    ...replicas,
  },
  { kind: 'setRetention', partitionId: 4, keep: { bytes: 9, ms: 70_000 } },
];
const mapWithLog = logCommands.reduce(
  (present, each) => nextMap(present, each, system),
  system.map,
);
const data = Uint8Array.of(1, 2, 3);

const sampleVerdict = {
  partitionId: 1,
  index: 9,
  groups: [['a', 'b'], ['c']],
  agreedIndex: 5,
  path: '$.a',
};

const doubt = {
  difference: 'lacking',
  index: 8,
  isTold: true,
  dissenters: ['a'],
  outcome: '3 0',
} as const;

export const mapDecoders: readonly Decoder[] = [
  described('partition-map', mapCodec, [system.map, map, namedMap, mapWithLog]),
  described('log-marks', logMarksCodec, [
    [
      { index: 3, bytes: 0, timestamp: 0 },
      { index: 300, bytes: 70_000, timestamp: 2 ** 50 },
    ],
  ]),
  described('earlier-members', membersRecordCodec, [
    { knownIndex: 2, baseIndex: 300, changes: [{ endIndex: 9, confState: emptyConfState }] },
  ]),
  described('log-bounds', boundsTopic.response, [
    { firstIndex: 9, lastIndex: 300, passedTimestamp: 7 },
  ]),
  described('log-extents', sections.logs.codec, [[{ partitionId: 2, firstIndex: 9, bytes: 300 }]]),
  described('hash-spaces', spacesCodec, [[{ partitionId: 7, space: 2 }]]),
  described('session-ages', agesCodec, [[{ partitionId: 1, marks: [{ index: 9, ageMs: 5_000 }] }]]),
  described('stopped-ends', endsTopic.response, [
    [
      {
        partitionId: 1,
        index: 9,
        term: 2,
        reports: [
          {
            nodeId: 'a',
            replicaId: 1,
            isStopped: true,
            currentTerm: 2,
            commitIndex: 8,
            termEnds: [{ index: 9, term: 2 }],
            isChanging: false,
            voters: [1, 2],
            votersOutgoing: [],
          },
        ],
      },
    ],
  ]),
  described('member-holds', holdsCodec, [[{ nodeId: 'c', generation: 7 }]]),
  described('skips', skipsCodec, [
    [{ partitionId: 1, index: 9, term: 2, split: { targetId: 3, version: 4 }, what: 'the split' }],
    [{ partitionId: 1, index: 9, term: 2, merge: { sourceId: 3, version: 4 }, what: 'the merge' }],
    [{ partitionId: 1, index: 9, term: 2, switchTo: 2, what: 'the switch' }],
  ]),
  described('stops', stopsCodec, [
    [{ partitionId: 1, index: 9, term: 2, timer: 1, fromIndex: 7, what: 'a', isSkipWanted: true }],
  ]),
  described('initial-fields', storedFieldsCodec, [
    [{ machine: 'shop', version: '1', path: 'limits.', names: ['daily'], removed: ['weekly'] }],
  ]),
  described('code-record', codeRecordCodec, [
    {
      codeId: '0123456789abcdef',
      fingerprints: [
        {
          machine: 'shop',
          version: 1,
          command: 'buy',
          syntax: 'abc',
          isMinified: false,
          isFrozen: false,
          outsideCount: 1,
          operators: '+',
          words: '80',
        },
      ],
      isClosed: true,
      applied: [{ partitionId: 1, index: 8 }],
      marks: [{ partitionId: 1, index: 9, ownIndex: 7, unsettledIndex: 8 }],
      restored: [{ partitionId: 2, tag: '1p0123456789' }],
    },
  ]),
  described('code-report', codeReportCodec, [
    {
      startedAt: 5,
      codeId: '0123456789abcdef',
      acceptCode: undefined,
      fingerprints: Uint8Array.of(0),
      running: [{ machine: 'shop', version: 1 }],
    },
  ]),
  described('stop-notes', stopNotesCodec, [
    [
      {
        snapshotName: '1-9-2',
        progress: { index: 3, entries: 6, bytes: 700, isDue: false },
        outcomes: { fromIndex: 4, endIndex: 10, refused: [5, 8] },
      },
    ],
  ]),
  described('backup-record', recordCodec, [sampleRecord]),
  described('backup-bundle', bundleCodec, [[Uint8Array.of(1, 2), Uint8Array.of(3)]]),
  described('backup-memory-answer', memoryTopic.response, [
    { ...sampleMemory, place: '/mnt', cuts: sampleMemory.cuts.map(packCut), hasMore: true },
  ]),
  described('backup-survey', surveyTopic.response, [
    {
      keeps: [{ nodeId: 'a', keepMs: 10_000, timestamp: 5 }],
      repairs: [{ partitionId: 1, timestamp: 7 }],
    },
  ]),
  described('recovered-store', recoveredStoreCodec, [{ status: 'proposed', index: 9 }]),
  described('backup-silence', silenceTopic.response, [
    [{ partitionId: 1, replicaId: 2, afterIndex: 9, stepVersion: 3, voters: [2], isJoint: false }],
  ]),
  described('backup-layout', layoutCodec, [sampleLayout]),
  described('doubts', doubtsCodec, [
    [{ partitionId: 1, sinceIndex: 9, facts: doubt, contradicted: ['b'] }],
  ]),
  described('outcomes', outcomesTopic.response, [
    [
      {
        partitionId: 1,
        throughIndex: 9,
        stretches: [{ fromIndex: 8, bytes: new Uint8Array(16) }],
        doubtedOutcome: '17 0',
        doubt,
        isChecked: true,
      },
    ],
  ]),
  described('given-machines', machinesTopic.response, [
    { names: ['shop'], hasStateMachine: true, firstName: 'shop', partitions: 4 },
  ]),
  described('key-value-request', requestCodec, [
    { kind: 'value', key: 'a/b' },
    { kind: 'leases', leases: ['9f'.repeat(16)] },
    { kind: 'keys', prefix: 'a', after: 'a/b', before: undefined, limit: 9 },
    { kind: 'entries', prefix: '', after: 'a', from: 'b', limit: 9, bytesMax: 99, hasValues: true },
  ]),
  described('key-value-entries', entriesCodec, [
    { entries: [{ key: 'a', index: 9, term: 2, valueBytes: 3, value: data }], next: 'b' },
  ]),
  described('key-value-answer', valueCodec, [
    { index: 9, term: 2, value: data },
    { index: 9, term: 2, value: data, expiry: { expiresAt: 70_000 } },
    { index: 9, term: 2, value: data, expiry: { leased: true } },
  ]),
  described('lease-states', leasesCodec, [[undefined, { ttlMs: 1_000, expiresAt: 70_000 }]]),
  described('feed-page', pageTopic.response, [
    { kind: 'page', entries: [{ index: 9, term: 2, kind: 0, bytes: data, start: 0, end: 3 }] },
    { kind: 'missing', firstIndex: 7 },
  ]),
  described('watch-query', watchQueryCodec, [
    { kind: 'changes', fromHash: 0, endHash: 70_000, after: 9 },
    { kind: 'values', prefix: 'a', after: 'a/b' },
  ]),
  described('watch-page', pageCodec, [
    { endHash: 70_000, through: 9, changes: [{ key: 'a', version: 9, value: data }], isLast: true },
    {
      endHash: 9,
      through: 9,
      changes: [{ key: 'a', version: 9, value: undefined, isExpiry: true }],
      isLast: false,
    },
  ]),
  described('sleep-notices', noticesCodec, [
    [
      { number: 1, partitionId: 7, asleepAt: { term: 2, index: 9 } },
      { number: 2, partitionId: 8, asleepAt: undefined },
    ],
  ]),
  described('last-endpoints', lastEndpointsCodec, [[{ nodeId: 'b', endpoint: 'host:1' }]]),
  described('node-report', sections.node.codec, [sampleNodeReport]),
  described('inquiry', diagnosisTopic.request, [
    { names: ['node'], partitionIds: [1, 300], leaders: ['b'] },
  ]),
  described('inquiry-answer', diagnosisTopic.response, [
    { given: [{ name: 'founder', bytes: Uint8Array.of(1) }], deferred: ['stranded'] },
  ]),
  described('stranded-reports', sections.stranded.codec, [
    [{ partitionId: 2, machine: 'm', index: 9, tables: [{ table: 't', count: 300 }] }],
  ]),
  described('frame-report', sections.frames.codec, [
    {
      neededFrameBytes: 300,
      smallFrames: [{ nodeId: 'b', frameBytesMax: 200 }],
      unsendable: [
        {
          partitionId: 2,
          index: 9,
          bytes: 300,
          follower: 'b',
          limit: { nodeId: 'b', frameBytesMax: 200 },
        },
      ],
    },
  ]),
  described('stranded-request', strandedTopic.request, [{ partitionId: 2, waitedMs: 300 }]),
  described('stranded-response', strandedTopic.response, [
    { tables: undefined },
    { tables: [{ table: 't', count: 300 }] },
  ]),
  described('certificate-report', sections.certificates.codec, [
    {
      nodes: {
        end: { role: 'authority', subject: 's', file: 'f', endsAtMs: 7 },
        othersEnd: undefined,
        problems: [{ kind: 'usage', text: 't' }],
      },
      http: undefined,
      refusals: [{ peer: 'b', problem: { kind: 'untrusted', text: 't' } }],
    },
  ]),
  described('state-report', sections.states.codec, [
    {
      memory: { ...newMemoryWatch().status, quotaBytes: 9, nearestLimit: 'quota', fullness: 0.5 },
      largestStates: [{ partitionId: 1, stateBytes: 2 }],
      differences: [sampleVerdict],
      digestFailures: [{ partitionId: 1, message: 'm' }],
      bugs: [{ partitionId: 1, count: 2, index: 3, message: 'm', agoMs: 4 }],
      clockJump: { byMs: 5_000, isForward: true, agoMs: 6 },
      zone: 'z',
    },
  ]),
  described('version-demand', demandTopic.request, [{ partitionId: 2, version: 3 }]),
  described('health', healthCodec, [
    { findings: [{ cause: 'c', severity: 'info', summary: 's', evidence: ['e'], nextStep: 'n' }] },
  ]),
  described('comparison', compareTopic.response, [
    { ...sampleVerdict, outcome: 'different', skipped: [{ nodeId: 'd', reason: 'r' }] },
  ]),
  described('sample', sampleTopic.response, [
    { kind: 'taken', bytes: new Uint8Array(4), agreedIndex: 7 },
    { kind: 'refused', reason: 'r' },
  ]),
  described('progress', progressTopic.response, [
    { appliedIndexes: [0, 7], canStore: true, hasLastingLag: false },
  ]),
  described('memory-notice', noticeTopic.request, [
    { limit: 'quota', limitBytes: 9, partitionIds: [1, 2], firstNewId: 3, hasReserve: true },
  ]),
  described('memory-room', roomTopic.response, [{ runBytes: 9, unsettledBytes: 3 }]),
  described('replica-reports', sections.replicas.codec, [[sampleReplicaReport]]),
  described('map-command', mapCommandCodec, [...commands, ...machineCommands, ...logCommands]),
  described('service-step', serviceStepCodec, [
    { kind: 'switch', version: 2 },
    { kind: 'transact', version: 2, secret: '0'.repeat(64) },
    { kind: 'check', version: 2, secret: '0'.repeat(64), keys: undefined },
    { kind: 'room', runBytes: 6_000_000, unsettledBytes: 2_000_000 },
    {
      kind: 'confine',
      secret: '0'.repeat(64),
      version: 1,
      keys: { fromHash: 0, endHash: 2 ** 31, keyRouting: 'prefix' },
      copies: [{ id: 'sbank', digest: '0f' }],
    },
  ]),
  described('copies-request', copiesTopic.request, [{ partitionId: 2, otherId: 1 }]),
  described('copies-response', copiesTopic.response, [
    { hasOthers: true, changedCount: 2, isPlain: false },
  ]),
  described(
    'range-step',
    rangeStepCodec,
    map.changes.map((change) => ({ ...change, ...replicas, sourceIndex: 9 })),
  ),
  described('remote-write', writeTopic.request, [
    { partitionId: 1, rangeVersion: 2, timeoutMs: 5_000, entries: [{ type: 'put', data }] },
  ]),
  described('remote-result', writeTopic.response, [
    { index: 9, term: 2, timestamp: 7, result: [data, '{"sold":[1]}', ''] },
  ]),
];
