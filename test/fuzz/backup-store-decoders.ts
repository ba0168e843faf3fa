// What the stores of backups and a restore read: answers of S3, encrypted objects, and times.

import { encryptedStore } from '../../src/backup/stores/encryption.ts';
import { parseListing, refusalText } from '../../src/backup/stores/s3-answers.ts';
import { timeOf, understoodText } from '../../src/backup/times.ts';
import { decodeSurvey } from '../../src/node-backup/member-survey.ts';
import { changedMeta, decodeRemembered } from '../../src/node-backup/memory-format.ts';
import { noSummary } from '../../src/node-backup/state.ts';
import { memoryStore } from '../support/memory-store.ts';
import { sampleMemory } from '../support/sample-backup.ts';
import { type Decoder, decoderOf, textSample } from './decoder.ts';

const nowMs = Date.UTC(2026, 11, 27, 9, 30);
const call = { signal: new AbortController().signal };
const address = { bucketUrl: 'http://s3/b/', bucket: 'b', path: '', region: 'r' };
const memory = changedMeta({ summary: noSummary, cuts: [], maps: [] }, sampleMemory);

export const backupStoreDecoders: readonly Decoder[] = [
  decoderOf({
    name: 's3-answers',
    covers: ['backup/stores/s3-answers.ts#parseListing'],
    form: 'text',
    samples: [
      textSample(
        '<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>1&amp;</NextContinuationToken><Contents><Key>a&#x26;&#39;/b</Key></Contents><Code>Odd</Code><Message>&lt;</Message></ListBucketResult>',
      ),
    ],
    decode(bytes) {
      const body = Buffer.from(bytes);
      refusalText({ status: 400, headers: {}, body }, address, nowMs);
      return parseListing(body.toString());
    },
    throws: ['MalformedBytesError'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'encrypted-object',
    covers: [],
    form: 'bytes',
    samples: [
      Buffer.from(
        '4b4d4452454e430126e606fe824ca1a81cc2461531bdcd9512d9cfe7694dd5cc63c97430784887609040b6c9af8f528895d0786db3f9',
        'hex',
      ),
    ],
    decode: (bytes) =>
      encryptedStore(memoryStore(undefined, new Map([['a/b', bytes]])), '0f'.repeat(32)).get(
        'a/b',
        call,
      ),
    throws: ['BACKUP_CORRUPT', 'INVALID_OPTION'],
    bytesPerByte: 8,
    weight: 0.2,
  }),
  decoderOf({
    name: 'backup-stored-survey',
    covers: ['node-backup/member-survey.ts#decodeSurvey'],
    form: 'bytes',
    samples: [Uint8Array.of(1, 1, 1, 0x61, 1, 9, 5, 1, 1, 7)],
    decode: (bytes) => decodeSurvey(new Map([['backup-survey', bytes]])),
    throws: ['WAL_CORRUPT'],
    bytesPerByte: 512,
    weight: 0.1,
  }),
  decoderOf({
    name: 'backup-memory',
    covers: ['node-backup/memory-format.ts#decodeRemembered'],
    form: 'bytes',
    samples: [...memory.values()],
    // Each sample is one value, so the input takes the place of the value that begins like it.
    decode(bytes) {
      const [key = ''] =
        [...memory].find(([, value]) => value[1] === bytes[1]) ?? [...memory][0] ?? [];
      return decodeRemembered(new Map([...memory, [key, bytes]]));
    },
    throws: ['WAL_CORRUPT'],
    bytesPerByte: 512,
    weight: 0.2,
  }),
  decoderOf({
    name: 'restore-time',
    covers: [],
    form: 'text',
    samples: [
      '2026-12-26T14:03:05.1+01:00',
      'Sat, 26 Dec 2026 2:03 pm Europe/Berlin',
      '1h30m-ago',
    ].map(textSample),
    decode: (bytes) =>
      understoodText(
        timeOf(Buffer.from(bytes).toString(), nowMs, { localZone: 'UTC' }),
        nowMs,
        'UTC',
      ),
    throws: ['INVALID_OPTION'],
    bytesPerByte: 200,
    weight: 0.2,
  }),
];
