// What a node stores and gossips about the code of its services without builds
// (docs/internals/edits.md).

import { hash } from 'node:crypto';
import { MalformedBytesError } from '../../../base/bytes.ts';
import {
  block,
  type Codec,
  decode,
  extensible,
  flag,
  list,
  optional,
  record,
  text,
  versioned,
  whole,
} from '../../../base/codec.ts';
import { partitionIdMax } from '../../../cluster/hash-ranges.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import { commandKeyOf, type MachineFingerprint } from '../../../ports/fingerprints.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { decodeMetadata, metaKeys } from './meta.ts';

/** A partition's commands up to `index` have run under earlier code. Indexes are original ones. */
export interface EditMark {
  readonly partitionId: PartitionId;
  /** Some replica had a state with this entry when the code changed. */
  readonly index: LogIndex;
}

export interface OwnMark extends EditMark {
  /** This replica has run the commands up to here itself. It must not run the others. */
  readonly ownIndex: LogIndex;
  /**
   * Present while the mark is unsettled: after this stored index, the log has commands that a peer
   * may have run.
   */
  readonly unsettledIndex: LogIndex | undefined;
}

/** The code under which a backup's entries of one partition have run. */
export interface RestoredCode {
  readonly partitionId: PartitionId;
  /** As in `CodeTag`. */
  readonly tag: string;
}

export interface CodeRecord {
  /** Of the last start, as `codeIdOf` gives it. */
  readonly codeId: string;
  /** Those of the last start, and of the commands that only earlier starts had. */
  readonly fingerprints: readonly MachineFingerprint[];
  /** The node was closed, and has run no command beyond its stored commit indexes. */
  readonly isClosed: boolean;
  /** Then the last stored index that each replica of a service has applied. */
  readonly applied: readonly EditMark[];
  readonly marks: readonly OwnMark[];
  /** Only a directory that was restored, and has not been started yet, has any. */
  readonly restored: readonly RestoredCode[];
}

/** What a node's gossip says about its code. */
export interface CodeReport {
  readonly startedAt: Timestamp;
  readonly codeId: string;
  /** Its option of this name. */
  readonly acceptCode: string | undefined;
  /** Encoded, because only a peer with another `codeId` reads them. */
  readonly fingerprints: Uint8Array;
  /** The versions that its replicas run. Undefined while it starts or closes. */
  readonly running: readonly Pick<MachineFingerprint, 'machine' | 'version'>[] | undefined;
}

/** Far more than the services of a node have. */
export const fingerprintsMax = 65_536;

const hexadecimal: Codec<string> = {
  write: (writer, value) => text.write(writer, value),
  read(reader) {
    const value = text.read(reader);
    if (/^[\da-f]{1,64}$/.test(value)) return value;
    throw new MalformedBytesError('a fingerprint is not valid');
  },
};

export const fingerprintsCodec: Codec<readonly MachineFingerprint[]> = list(
  record<MachineFingerprint>({
    machine: text,
    version: whole,
    command: text,
    syntax: text,
    isMinified: flag,
    isFrozen: flag,
    outsideCount: whole,
    operators: text,
    words: hexadecimal,
  }),
  fingerprintsMax,
);

export const editMarksCodec: Codec<readonly EditMark[]> = list(
  record<EditMark>({ partitionId: whole, index: whole }),
  partitionIdMax,
);

export const codeRecordCodec: Codec<CodeRecord> = versioned(
  1,
  record<CodeRecord>({
    codeId: text,
    fingerprints: fingerprintsCodec,
    isClosed: flag,
    applied: editMarksCodec,
    marks: list(
      record<OwnMark>({
        partitionId: whole,
        index: whole,
        ownIndex: whole,
        unsettledIndex: optional(whole),
      }),
      partitionIdMax,
    ),
    restored: list(record<RestoredCode>({ partitionId: whole, tag: text }), partitionIdMax),
  }),
);

export const codeReportCodec: Codec<CodeReport> = extensible<CodeReport>(
  {
    startedAt: whole,
    codeId: text,
    acceptCode: optional(text),
    fingerprints: block,
    running: optional(list(record({ machine: text, version: whole }), fingerprintsMax)),
  },
  {
    startedAt: 0,
    codeId: '',
    acceptCode: undefined,
    fingerprints: Uint8Array.of(0),
    running: undefined,
  },
);

/** For a directory that has had no start with fingerprints. */
export const noCodeRecord: CodeRecord = {
  codeId: '',
  fingerprints: [],
  isClosed: false,
  applied: [],
  marks: [],
  restored: [],
};

/** @throws WAL_CORRUPT */
export function storedCodeRecord(meta: ReadonlyMap<string, Uint8Array>): CodeRecord {
  const bytes = meta.get(metaKeys.code);
  if (bytes === undefined) return noCodeRecord;
  return decodeMetadata('the fingerprints', () => decode(codeRecordCodec, bytes));
}

/** Tells whether two lists have the same syntax, in whatever order. */
export function codeIdOf(fingerprints: readonly MachineFingerprint[]): string {
  const lines = fingerprints.map((each) => commandKeyOf(each) + each.syntax);
  return hash('sha256', lines.sort().join()).slice(0, 16);
}

/** The value of `acceptCode` for two ids. It names both, so that it covers no later edit. */
export function acceptanceOf(...codeIds: readonly [string, string]): string {
  return hash('sha256', codeIds.toSorted().join()).slice(0, 16);
}

/** Sums up one version of one service, briefly enough for the name of a backup's object. */
export interface CodeTag extends Pick<MachineFingerprint, 'machine' | 'version' | 'isFrozen'> {
  /** The version, `m` if it is minified or else `p`, and a hash. */
  readonly tag: string;
}

/** By ascending version within each service. */
export function codeTagsOf(fingerprints: readonly MachineFingerprint[]): CodeTag[] {
  const groups = Map.groupBy(fingerprints, ({ machine, version }) => `${version} ${machine}`);
  return Array.from(groups.values(), (commands) => {
    const { machine, version, isFrozen } = commands[0] as MachineFingerprint;
    const form = commands.some(({ isMinified }) => isMinified) ? 'm' : 'p';
    // A restored service may be given another name.
    const id = codeIdOf(commands.map((each) => ({ ...each, machine: '' })));
    return { machine, version, isFrozen, tag: `${version}${form}${id.slice(0, 10)}` };
  });
}

/**
 * The version of a service that has other commands than the tag stands for. The hashes of a
 * minified text and a plain one cannot be compared.
 */
export function editedSince(tag: string, ofMachine: readonly CodeTag[]): CodeTag | undefined {
  const versionAndForm = tag.slice(0, tag.search(/[mp]/) + 1);
  return ofMachine.find((own) => own.tag.startsWith(versionAndForm) && own.tag !== tag);
}
