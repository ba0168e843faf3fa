// How a node drives a service of `defineMachine`. The state machine reports in its agenda what is
// due: timers to fire, or a switch (the migration to a later version). The leader then appends a
// step, a log entry which every replica gives to `apply` like a command.

import { MalformedBytesError } from '../base/bytes.ts';
import {
  type Codec,
  choice,
  decode,
  list,
  optional,
  record,
  text,
  variant,
  versioned,
  whole,
} from '../base/codec.ts';
import { keyRoutings } from '../base/node-limits.ts';
import type { BuildFacts } from './builds.ts';

/** What a service's state machine reports to its node: its versions, features and next timer. */
export interface Agenda {
  /** The version of the state; 0 until an entry has chosen one. */
  readonly version: number;
  /** Whether the state is that of a first version with `apply`. */
  readonly isPlain: boolean;
  /** Whether the state's version can be split and merged; in version 0, whether every one can. */
  readonly canSplit: boolean;
  /** Why this state must not be split although its version can be. It may still be merged. */
  readonly splitObstacle?: string | undefined;
  /**
   * Only the library's machines report this: the size of their store at the last `appliedIndex`.
   */
  readonly _storeBytes?: number;
  /** The part of `_storeBytes` that a split would divide. */
  readonly _rowBytes?: number | undefined;
  /** Only a state in SQLite reports this: the memory that its node can give to one statement. */
  readonly _statementBytesMax?: number;
  /**
   * Only a state in memory reports this: the paths of fields that `initial` has and its last
   * snapshot lacked, if the deployed code can still change that `initial`.
   */
  readonly _absentFields?: readonly string[];
  /** The versions that this node has the code of, both inclusive. */
  readonly oldestVersion: number;
  readonly newestVersion: number;
  /** Only with frozen versions: the ids of the latest ones, beginning with `newestVersion`. */
  readonly codeIds?: readonly string[];
  /** Only the library's machines report this, if their service has builds. */
  readonly _build?: BuildFacts;
  /** Whether the partition leaves its version only while a caller waits for that. */
  readonly isOnDemand?: boolean;
  /**
   * Whether the code of all versions comes with Kommander's release, and no migration can fail.
   * Then a switch does not wait for a member that is down.
   */
  readonly isBuiltIn?: boolean;
  /** Whether the machine reports findings and gauges of its own. */
  readonly hasHealth?: boolean;
  /** Only a service of `defineMachine` with a name has it, and may have messages to relay. */
  readonly hasName?: boolean;
  /** Whether the code comes with the release, although the machine is not `isBuiltIn`. */
  readonly _comesWithRelease?: boolean;
  /**
   * When the first timer is due, in milliseconds since 1970; 0 if the log's time has reached it.
   */
  readonly dueMs: number | undefined;
  /**
   * If the leader's time is before this, its clock has been set back, and `dueMs` is too late. The
   * state learns of the correction only from a new entry.
   */
  readonly correctedBeforeMs: number;
  /** The steps that the leader should append, in this order, as soon as the cluster allows it. */
  readonly _dueSteps?: readonly DueKind[];
  /** The steps that change its rules, as far as it has applied them or entries will need them. */
  readonly _rules?: { readonly [Kind in RuleKind]?: RuleStage | undefined };
  /** Only a state in memory that can be split has it, if `initial` has entries or once had. */
  readonly _hasInitialEntries?: boolean;
  /** Only a service that keeps its data within the nodes' memory by itself reports this. */
  readonly _memory?: {
    /** The bytes that it can drop for a full memory, by rank. */
    readonly sheddableBytes: readonly number[] | undefined;
    readonly room: RoomFacts | undefined;
  };
  /** Only the library's machines report this, while there are later versions than the state's. */
  readonly _migrations?: {
    /** For each of those versions, in ascending order. */
    readonly kinds: readonly MigrationKind[];
    /** Likewise, whether it may pass on one state and fail on another. */
    readonly canFail?: readonly boolean[];
    /** What a `concurrent` migration is doing, in a few words. */
    readonly step: string | undefined;
  };
}

/** The bytes of memory that the runs of workflows may take. */
export interface Room {
  /** For what runs add to the state once they have begun. */
  readonly runBytes: number;
  /** For the ended runs that need an administrator. */
  readonly unsettledBytes: number;
}

/** What a partition of the workflows reports about its room. */
export interface RoomFacts {
  /** Undefined until a leader has told it. */
  readonly room: Room | undefined;
  /** Its share of the service's keys, as far as they are in use. */
  readonly shardShare: number;
  /** The bytes by which its runs that have not ended have grown. */
  readonly begunBytes: number;
  /** From when the step `room` is wanted even if the room is the same. It may be Infinity. */
  readonly workAtMs: number;
}

/**
 * What a migration costs the node. A `concurrent` one runs in another process, and entries are
 * applied during its dry run. A `blocking` one blocks the machine's thread.
 */
export type MigrationKind = 'none' | 'concurrent' | 'blocking';

/** A step that a service may ask for. `fire` is then appended even if no timer is due. */
export type DueKind = 'guard' | 'journal' | 'sweep' | 'fire';

/** A step that changes, for good, the rules by which a service applies later entries. */
type RuleKind = 'journal' | 'orderFailedTimers' | 'guard' | 'confine' | 'transact' | 'check';

/**
 * `lacking`: the leader appends the step before the first entry that needs its rules. `later`: the
 * present version takes no steps, but a later one needs this one.
 */
export type RuleStage = 'applied' | 'lacking' | 'later';

/** An entry that the leader appends to a service's log by itself, without a call of a command. */
export type ServiceStep =
  /** Migrates the state, unless it has this version or a later one. */
  | { readonly kind: 'switch'; readonly version: number }
  /** Fires the first timers that are due at the time of the entry. */
  | { readonly kind: 'fire' }
  /** Gives a partition that has had no command the initial state of this version. */
  | { readonly kind: 'begin'; readonly version: number };

/** The step `journal` is `begin`, and also upgrades the journal. */
export type LeaderStep =
  | ServiceStep
  | { readonly kind: 'journal'; readonly version: number }
  /** From now on, a timer that throws is kept. */
  | { readonly kind: 'keepFailedTimers' }
  /** The same, and it keeps its time. */
  | { readonly kind: 'orderFailedTimers' }
  /** From now on, the journal is trimmed by sweeps, and one that is under way goes on. */
  | { readonly kind: 'sweep'; readonly keyRouting: (typeof keyRoutings)[number] }
  /**
   * From now on, a consumer loses no event unless it has `whenFull: 'drop'`.
   */
  | { readonly kind: 'guard' }
  | ConfineStep
  /**
   * From now on, a command that fails changes nothing, and one with a key fails at other keys.
   * Random numbers depend on the secret, and all failed timers are kept. A partition without a
   * version begins as by `journal`.
   */
  | ({ readonly kind: 'transact' } & Beginning)
  | CheckStep
  /** Drops half of the data of this rank in `sheddableBytes`, within `sheddingMs`. */
  | { readonly kind: 'shed'; readonly rank: number }
  /** Tells a partition of the workflows its room. */
  | ({ readonly kind: 'room' } & Room)
  /** A `fire` becomes this when some of its timers are skipped. See also `statementLimitStep`. */
  | { readonly kind: 'fireExcept'; readonly timers: readonly number[] };

/** What a partition needs for the rules of `transact`. */
export interface Beginning {
  readonly version: number;
  /** 32 random bytes in hexadecimal. A partition keeps its first ones. Never show them. */
  readonly secret: string;
}

/**
 * Includes `transact`. From now on, `crypto.randomUUID` follows from the entry, a command that
 * would store NaN or what is not data fails, a result shows no other key, and a retried message
 * keeps its sender. 0.13.0 stops at this step.
 */
export interface CheckStep extends Beginning {
  readonly kind: 'check';
  /** With these, a partition without a version begins as by `confine`. */
  readonly keys?: OwnKeys | undefined;
}

export function isSecret(value: unknown): value is string {
  return typeof value === 'string' && /^[\da-f]{64}$/.test(value);
}

const secret: Codec<string> = {
  write: (writer, value) => text.write(writer, value),
  read(reader) {
    const value = text.read(reader);
    if (isSecret(value)) return value;
    throw new MalformedBytesError('the secret of a service is not valid');
  },
};

/** The keys that a partition owns. */
export interface OwnKeys {
  readonly fromHash: number;
  readonly endHash: number;
  readonly keyRouting: (typeof keyRoutings)[number];
}

const ownKeys: Codec<OwnKeys> = record<OwnKeys>({
  fromHash: whole,
  endHash: whole,
  keyRouting: choice(keyRoutings),
});

/** An entry of `initial` in a partition that does not own its key. */
export interface InitialCopy {
  /** Its key, encoded. */
  readonly id: string;
  readonly digest: string;
}

/**
 * Tells a state in memory its keys. A partition without a version begins as by `transact`, but
 * only with the entries of these keys. One that is in `version` drops those of `copies` that still
 * have their digest.
 */
export interface ConfineStep extends Beginning {
  readonly kind: 'confine';
  readonly keys: OwnKeys;
  readonly copies: readonly InitialCopy[];
}

/** The most `copies` of one step. */
export const copiesMax = 256;

/** The steps that change what happens to a timer that throws. Each includes the one before. */
const keepingKinds = ['keepFailedTimers', 'orderFailedTimers'] as const;
export type KeepingKind = (typeof keepingKinds)[number];

/** The work of a step `shed` is spread over this many milliseconds. Logs replay with it. */
export const sheddingMs = 2_000;

/** The most `codeIds` that an agenda has. */
export const codeIdsMax = 16;

/** The most timers that `fireExcept` can skip: as many as one entry fires. */
export const timersSkippedMax = 256;

/**
 * Fires timers, and limits the memory of an SQL statement for the rest of the term; 0 lifts the
 * limit. The bytes are written as the number of a timer that no entry has. So the step has the
 * stored format of a plain `fire`.
 */
export function statementLimitStep(bytes: number, keeping?: KeepingKind): LeaderStep {
  const mark = keeping === undefined ? [] : [timersSkippedMax + keepingKinds.indexOf(keeping)];
  const timers = [timersSkippedMax + bytes, ...mark];
  return { kind: 'fireExcept', timers };
}

/**
 * The step as which the step of a limit also counts if it fires a timer. A new leader
 * appends the limit before it knows whether one is due.
 */
export function keepingIn(step: LeaderStep): KeepingKind | undefined {
  const [, mark = 0] = step.kind === 'fireExcept' ? step.timers : [];
  return keepingKinds[mark - timersSkippedMax];
}

/** The reverse of `statementLimitStep`; undefined for any other step. */
export function statementLimitIn(step: LeaderStep): number | undefined {
  const [first = 0] = step.kind === 'fireExcept' ? step.timers : [];
  return first >= timersSkippedMax ? first - timersSkippedMax : undefined;
}

/** The type of the entry. */
export const serviceStepType = '_service';

/** The type of the entries that carry messages between partitions, or delete delivered ones. */
export const messagesType = 'kommander.messages';

export const serviceStepCodec: Codec<LeaderStep> = versioned(
  1,
  variant<LeaderStep>({
    switch: { version: whole },
    fire: {},
    begin: { version: whole },
    journal: { version: whole },
    fireExcept: { timers: list(whole, timersSkippedMax) },
    keepFailedTimers: {},
    orderFailedTimers: {},
    sweep: { keyRouting: choice(keyRoutings) },
    shed: { rank: whole },
    guard: {},
    confine: {
      version: whole,
      secret,
      keys: ownKeys,
      copies: list(record<InitialCopy>({ id: text, digest: text }), copiesMax),
    },
    transact: { version: whole, secret },
    room: { runBytes: whole, unsettledBytes: whole },
    check: { version: whole, secret, keys: optional(ownKeys) },
  }),
);

/**
 * For a raw state machine with `agenda`: the step in an entry, or undefined for any other entry.
 */
export function serviceStepOf(entry: {
  readonly type: string;
  readonly data: Uint8Array;
}): ServiceStep | undefined {
  if (entry.type !== serviceStepType) return undefined;
  const step = decode(serviceStepCodec, entry.data);
  if (!('version' in step)) return { kind: 'fire' };
  return { kind: step.kind === 'switch' ? 'switch' : 'begin', version: step.version };
}
