// Decoders of what clients, operators and configuration files say: endpoints, timestamps, requests,
// commands, options; and the state of the key-value machine.

import { crc32 } from 'node:zlib';
import { ByteWriter, writeUint32 } from '../../src/base/bytes.ts';
import { encode } from '../../src/base/codec.ts';
import { formatEndpoint, parseEndpoint } from '../../src/base/endpoint.ts';
import { readDemoOptions } from '../../src/cli/demo/options.ts';
import { parseProfiles } from '../../src/cli/remote/profiles.ts';
import { keyLines } from '../../src/client/protocol/key-lines.ts';
import { checksumOf } from '../../src/frozen/builds/format.ts';
import { parseRecord } from '../../src/frozen/earlier/folder.ts';
import { parseBuilds } from '../../src/frozen/freeze/builds-file.ts';
import { parseBatch } from '../../src/http/batch.ts';
import { parseIdempotency } from '../../src/http/idempotency.ts';
import { parseConsistency, parseForward } from '../../src/http/parameters.ts';
import { parseTokens } from '../../src/http/token-lines.ts';
import { parsePreconditions } from '../../src/net/http/preconditions.ts';
import { parseInteger, parseQuery, parseTarget } from '../../src/net/http/request-target.ts';
import { jsonOf } from '../../src/net/index.ts';
import { checkedCall } from '../../src/recipes/node/remote-recipes.ts';
import { nodeUrls } from '../../src/server/input/urls.ts';
import {
  commandOf,
  parseGroup,
  parseOperation,
} from '../../src/server/keys/routes/batch-operations.ts';
import {
  parseIfIndex,
  parseKey,
  parseKeyed,
  parseLifetime,
} from '../../src/server/keys/routes/parameters.ts';
import { parseTransaction } from '../../src/server/keys/routes/transaction-body.ts';
import { decodeCommand, encodeCommand } from '../../src/server/keys/store/command.ts';
import {
  decodeExtended,
  extendedCommandCodec,
} from '../../src/server/keys/store/extended-command.ts';
import { decodeQuery } from '../../src/server/keys/store/query.ts';
import { readState } from '../../src/server/keys/store/snapshot.ts';
import {
  firstRevision,
  formatRevision,
  parseRevision,
} from '../../src/server/keys/watch/revision.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { formatTimestamp, parseTimestamp } from '../../src/time/timestamp.ts';
import { type Decoder, decoderOf, textSample } from './decoder.ts';

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();

const serveConfig = {
  ...{ nodeId: 'a', members: { a: '127.0.0.1:8001', b: '[::1]:8002' }, listen: '0.0.0.0:8001' },
  ...{ http: '127.0.0.1:0', data: './data', wal: 'segment', partitions: 16, tickMs: 50 },
  ...{ electionTicks: '20', logLevel: 'info', stopWithParent: 'true', snapshotsFrom: 'leader' },
};

const byName = ([a]: [string, unknown], [b]: [string, unknown]): number => (a < b ? -1 : 1);

/** The state of a key-value machine, by its documented format. */
function stateBytes(keys: readonly string[]): Uint8Array {
  const writer = new ByteWriter();
  writer.uint32(1);
  writer.varint(keys.length);
  for (const [i, key] of keys.entries()) {
    writer.text(key);
    writer.varint(i + 1);
    writer.varint(1);
    writer.varint(i * 50);
    writer.raw(new Uint8Array(i * 50).fill(i));
  }
  writer.uint32(0);
  return sealState(writer.finish().slice());
}

function sealState(bytes: Uint8Array): Uint8Array {
  const footAt = bytes.byteLength - 4;
  if (footAt >= 0) writeUint32(bytes, footAt, crc32(bytes.subarray(0, footAt)));
  return bytes;
}

export const serverDecoders: readonly Decoder[] = [
  decoderOf({
    name: 'endpoint',
    covers: ['base/endpoint.ts#parseEndpoint'],
    form: 'text',
    samples: ['127.0.0.1:8001', '[fe80::1%eth0]:1', 'a.example:65535', '[::ffff:10.0.0.1]:80'].map(
      textSample,
    ),
    decode: (bytes) => parseEndpoint(textOf(bytes), { option: 'listen', portMin: 0 }),
    encode: (parts) => textSample(formatEndpoint(parts)),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 64,
  }),
  decoderOf({
    name: 'timestamp-text',
    covers: ['time/timestamp.ts#parseTimestamp'],
    form: 'text',
    samples: [textSample(formatTimestamp(0)), textSample('2026-11-23T09:03:11.123Z.0042')],
    decode: (bytes) => parseTimestamp(textOf(bytes)),
    encode: (timestamp) => textSample(formatTimestamp(timestamp)),
    isCanonical: true,
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 64,
  }),
  decoderOf({
    name: 'http-target',
    covers: [
      'net/http/request-target.ts#parseTarget',
      'server/keys/routes/parameters.ts#parseKey',
      'server/keys/routes/parameters.ts#parseKeyed',
      'net/http/request-target.ts#parseQuery',
      'net/http/request-target.ts#parseInteger',
      'server/keys/routes/parameters.ts#parseIfIndex',
      'server/keys/routes/parameters.ts#parseLifetime',
      'server/keys/routes/parameters.ts#parseLeaseId',
      'http/parameters.ts#parseForward',
      'http/parameters.ts#parseConsistency',
      'net/http/request-target.ts#parseChoice',
    ],
    form: 'text',
    samples: [
      '/v1/kv/a%2Fb?if-index=12&forward=false',
      '/v1/kv/a?ttl-ms=30000',
      `/v1/kv/a?lease=${'9f'.repeat(16)}`,
      '/v1/kv?limit=10000&prefix=%C3%BC&after=a',
      '/v1/kv/key?consistency=bounded&max-staleness-ms=50',
      '/v1/kv/?key=..%2F%F0%9F%A6%8A&forward=true',
    ].map(textSample),
    decode(bytes) {
      const { path, query } = parseTarget(textOf(bytes));
      const names = [
        'if-index',
        'ttl-ms',
        'lease',
        'forward',
        'limit',
        'prefix',
        'after',
        'consistency',
        'max-staleness-ms',
      ] as const;
      const values = parseQuery(query, [...names, 'key']);
      parseIfIndex(values['if-index']);
      parseInteger('limit', values.limit, { min: 1, max: 10_000 });
      parseLifetime(values);
      parseForward(values.forward);
      parseConsistency(values);
      if (!path.startsWith('/v1/kv/')) return;
      const captured = path.slice('/v1/kv/'.length);
      if (captured !== '') parseKey(captured);
      parseKeyed({ captured, query }, names);
    },
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'watch-revision',
    covers: ['server/keys/watch/revision.ts#parseRevision'],
    form: 'bytes',
    samples: [
      Buffer.from(
        formatRevision([{ endHash: 9, value: 300 }, ...firstRevision()], {
          clusterId: 'one',
          roster: [],
        }),
        'base64url',
      ),
    ],
    decode: (bytes) =>
      parseRevision(Buffer.from(bytes).toString('base64url'), { clusterId: 'one', roster: [] }),
    encode: (revision) =>
      Buffer.from(formatRevision(revision, { clusterId: 'one', roster: [] }), 'base64url'),
    throws: ['INVALID_ARGUMENT', 'REVISION_GONE'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-batch',
    covers: [
      'http/batch.ts#parseBatch',
      'server/keys/routes/batch-operations.ts#parseOperation',
      'server/keys/routes/batch-operations.ts#parseGroup',
    ],
    form: 'text',
    samples: [
      '[{"op":"put","key":"k","value":"v","ifIndex":3,"idempotencyKey":"i","sequence":1,"ageMs":0}]',
      '[{"op":"group","rangeVersion":2,"idempotencyKey":"i","writes":[{"op":"delete","key":"k"}]}]',
      '[{"op":"get","key":"k","consistency":"lease"},{"op":"put","key":"ö","valueBase64":"AP8="}]',
    ].map(textSample),
    decode(bytes) {
      const operations = parseBatch(bytes).flatMap((each) =>
        each.op === 'group' ? parseGroup(each).writes : parseOperation(each),
      );
      for (const operation of operations) if (operation.op === 'put') commandOf(operation);
    },
    throws: ['INVALID_ARGUMENT', 'BODY_TOO_LARGE'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-recipe-call',
    covers: [],
    form: 'json',
    samples: [
      '{"kind":"lock.join","name":"l","nodeId":"a","leaseMs":1000,"mayWait":true}',
      '{"kind":"queue.add","name":"q","value":{"to":[1]},"delayMs":5,"uniqueId":"u"}',
      '{"kind":"lease.renew","name":"l","token":3}',
      '{"kind":"queue.jobs","name":"q","state":"delayed","offset":0,"limit":20}',
      '{"kind":"queue.find","name":"q","id":"u"}',
      '{"kind":"queue.pause","name":"q","isPaused":true}',
      '{"kind":"queue.drain","name":"q","throughId":7}',
    ].map(textSample),
    decode: (bytes) => checkedCall(jsonOf(bytes)),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-transaction',
    covers: ['server/keys/routes/transaction-body.ts#parseTransaction'],
    form: 'json',
    samples: [
      '{"conditions":[{"key":"a","index":3,"is":"less"},{"key":"b","exists":false},{"key":"c","value":"v"}]}',
      '{"success":[{"op":"put","key":"a","valueBase64":"AP8=","ttlMs":5}],"failure":[{"op":"get","key":"a"}]}',
    ].map(textSample),
    // What is accepted goes into the log, where it must not stop the replicas.
    decode: (bytes) =>
      decodeExtended(encode(extendedCommandCodec, parseTransaction(jsonOf(bytes)))),
    throws: ['INVALID_ARGUMENT', 'BODY_TOO_LARGE'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'import-lines',
    covers: ['base/written-text.ts#decodeTextStream'],
    form: 'bytes',
    samples: [
      textSample(
        '{"key":"ä","value":"v","expiresAt":1800000000000}\r\n\n{"key":"b","valueBase64":"AP8="}',
      ),
      textSample('[\n {"key":"a\\"]","value":"}"},{"key":"b","valueBase64":"AP8="}\n]'),
      textSample(
        '{"header":{"revision":5},"kvs":[{"key":"YQ==","mod_revision":4,"value":"AP8=","lease":7},{"key":"Yg=="}],"count":2}',
      ),
      Buffer.from('\uFEFF{"key":"🦊","value":"","leased":true}\n', 'utf16le'),
    ],
    async decode(bytes) {
      for await (const batch of keyLines(bytes))
        for (const { key } of batch) encodeCommand({ operation: 'delete', key, ifIndex: 0 });
    },
    throws: ['INVALID_LINE'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-idempotency',
    covers: ['http/idempotency.ts#parseIdempotency'],
    form: 'text',
    samples: [
      '"a \\"b\\""\n7\n100\n*/*; kommander-sent-ms=17',
      'k\n1\n0\n\n17',
      '8e03978e-40d5',
    ].map(textSample),
    decode(bytes) {
      const [key, sequence, age, accept, sent] = textOf(bytes).split('\n');
      parseIdempotency(
        {
          arrivedMs: 0,
          headers: {
            'idempotency-key': key,
            'idempotency-sequence': sequence,
            accept,
            'kommander-sent-ms': sent,
          },
        },
        age,
        {
          node: {},
          sessionMs: 20_000,
          dates: { admit: () => 0 },
        },
      );
    },
    throws: ['INVALID_ARGUMENT', 'SESSION_EXPIRED'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-preconditions',
    covers: ['net/http/preconditions.ts#parsePreconditions'],
    form: 'text',
    samples: ['"7", W/"a,b" ,, ""\n*', '*\nW/"8"'].map(textSample),
    decode(bytes) {
      const [ifMatch, ifNoneMatch] = textOf(bytes).split('\n');
      parsePreconditions({ 'if-match': ifMatch, 'if-none-match': ifNoneMatch });
    },
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'key-value-command',
    covers: ['server/keys/store/command.ts#decodeCommand'],
    form: 'bytes',
    samples: [
      encodeCommand({ operation: 'put', key: 'köy', value: new Uint8Array(40), ifIndex: 300 }),
      encodeCommand({ operation: 'delete', key: 'a', ifIndex: undefined }),
    ],
    decode: decodeCommand,
    encode: encodeCommand,
    throws: ['MALFORMED_COMMAND'],
    bytesPerByte: 16,
  }),
  decoderOf({
    name: 'key-value-extended-command',
    covers: ['server/keys/store/extended-command.ts#decodeExtended'],
    form: 'bytes',
    samples: (
      [
        {
          kind: 'transaction',
          conditions: [{ kind: 'value', key: 'a', is: 'less', value: new Uint8Array(3) }],
          success: [
            {
              kind: 'put',
              key: 'ö',
              value: new Uint8Array(9),
              lifetime: { kind: 'ttl', ttlMs: 5 },
            },
          ],
          failure: [{ kind: 'get', key: 'a' }],
        },
        { kind: 'deleteRange', prefix: 'a', from: 'ab', before: undefined, endHash: 70_000 },
        { kind: 'grant', lease: '0'.repeat(32), ttlMs: 1_000 },
      ] as const
    ).map((command) => encode(extendedCommandCodec, command)),
    decode: decodeExtended,
    encode: (command) => encode(extendedCommandCodec, command),
    throws: ['MALFORMED_COMMAND'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'key-value-query',
    covers: ['server/keys/store/query.ts#decodeQuery'],
    form: 'bytes',
    samples: [textSample('\u0001k\u00f6y'), textSample('\u0001a/b')],
    decode: decodeQuery,
    encode: (key) => textSample(`\u0001${key}`),
    isCanonical: true,
    throws: ['MalformedBytesError'],
    bytesPerByte: 16,
  }),
  decoderOf({
    name: 'key-value-state',
    covers: ['server/keys/store/snapshot.ts#readState'],
    form: 'bytes',
    samples: [
      stateBytes(['a', 'b', 'c/d', 'ü']),
      stateBytes([]),
      Buffer.from('0200000000ae021c3e79d4', 'hex'),
      // Version 3, with one key and one record of its lifetime.
      sealState(Buffer.from('030000000100640001016101010107026b6165010000000000', 'hex')),
    ],
    async decode(bytes) {
      const pieceBytes = Math.max(1 + ((bytes.at(-1) ?? 0) % 100), bytes.byteLength >> 8);
      return (await readState(snapshotDataOf(bytes, pieceBytes))).table.totals.keyCount;
    },
    throws: ['SNAPSHOT_CORRUPT'],
    bytesPerByte: 200,
    reseal: sealState,
  }),
  decoderOf({
    name: 'serve-options',
    covers: [
      'server/options/serve.ts#readServeOptions',
      'server/input/written-object.ts#parseWrittenObject',
    ],
    form: 'json',
    samples: [textSample(JSON.stringify(serveConfig))],
    decode: (bytes) =>
      readServeOptions({
        flags: { config: 'kommander.json' },
        environment: {},
        readText: () => textOf(bytes),
      }),
    encode: (options) =>
      textSample(JSON.stringify(Object.fromEntries(Object.entries(options).toSorted(byName)))),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'serve-options-as-written',
    covers: [],
    form: 'text',
    samples: [
      '# a\nnode-id: &id a\nmembers:\n  - a=http://h:1/\nzone: *id\nwal: Memory\ntick_ms: 1.5s\nhttp: :1\n',
      '{ // a\n"node-id": "a", "join": ["h:1",], /* b */ "wal": "memory", "quotaBytes": "1.5 MiB", }',
    ].map(textSample),
    decode: (bytes) =>
      void readServeOptions({
        flags: { config: 'k' },
        environment: {},
        readText: () => textOf(bytes),
      }),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 2_000,
  }),
  decoderOf({
    name: 'demo-options',
    covers: ['cli/demo/options.ts#readDemoOptions'],
    form: 'text',
    samples: [textSample('seconds=20&wal=sqlite&partitions=8&killLeaderEvery=5&clients=3&data=x')],
    decode: (bytes) => void readDemoOptions(Object.fromEntries(new URLSearchParams(textOf(bytes)))),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'http-tokens',
    covers: ['http/token-lines.ts#parseTokens'],
    form: 'text',
    samples: [
      '# of May\nthe-first-token-0\n\n another-token-1! # Ann\r\nTOKEN="a-third-token-222" read-only',
      'x'.repeat(1_024),
    ].map(textSample),
    decode: (bytes) => void parseTokens(textOf(bytes), 'tokens'),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'profiles',
    covers: ['cli/remote/profiles.ts#parseProfiles'],
    form: 'text',
    samples: [textSample('{"p":{"url":["a:7101","https://b/"],"ca":"~/ca"},"q":{"url":"c,d"}}')],
    decode: (bytes) => parseProfiles(textOf(bytes), '/profiles.json'),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'frozen-versions',
    covers: ['frozen/earlier/folder.ts#parseRecord'],
    form: 'text',
    samples: [
      textSample(
        '{"format":1,"module":"../a.ts","sources":{"../a.ts":"0"},"migrationsFolder":"../sql","migrations":[{"name":"1.sql","sql":""}],"versions":[{"number":2,"id":"1","migrationCount":1,"esbuild":"0.28.2","hashes":{"file":"2","code":"3","commands":"4","inputs":"5"}}]}',
      ),
    ],
    decode: (bytes) => parseRecord(textOf(bytes), 'versions.json'),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'frozen-builds',
    covers: ['frozen/freeze/builds-file.ts#parseBuilds'],
    form: 'text',
    samples: [textSample(buildsSample())],
    decode: (bytes) => parseBuilds(textOf(bytes)),
    throws: [],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'node-urls',
    covers: [],
    form: 'text',
    samples: [textSample('http://127.0.0.1:7101,https://b.example/x/')],
    decode: (bytes) => nodeUrls(textOf(bytes), '--url'),
    encode: (urls) => textSample(urls.join(',')),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
  }),
];

/** With the marker of a conflict. */
function buildsSample(): string {
  const id = '0123456789abcdef';
  const head = { current: id, serial: 1, earlier: [id], module: '../a.ts', sources: { a: '0' } };
  const build = {
    ...{ id, hasFolder: true, imports: ['kommander'], text: 'exports' },
    migrations: [{ name: '1.sql', hash: '1', serial: 1, sql: '' }],
    made: { esbuild: '0.28.2', code: '2', inputs: '3' },
    places: { files: ['a.ts'], lines: [1, 0, 1] },
  };
  const lines = [head, { ...build, checksum: checksumOf(build) }].map((it) => JSON.stringify(it));
  return `[\n${lines.join(',\n=======\n')},\nnull]\n`;
}
