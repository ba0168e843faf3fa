// Writes, reads, hashes and measures the whole state of a typed machine, either in the default
// encoding (a table with one row per object) or with the application's `stateCodec`.
// `memory-store.ts` decides which state is the present one. Long work is a generator (`Steps`) that
// yields chunks of bytes, and an empty chunk for a step that has no output.

import { must } from '../../base/assert.ts';
import { invalidOption } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import type { Codec, MemoryUse, SnapshotData } from '../../ports/state-machine.ts';
import { copyOf } from '../data/copy.ts';
import { Hash } from '../data/hash.ts';
import { NotDataError } from '../data/rows.ts';
import {
  releasedAtEnd,
  runSteps,
  runStepsYielding,
  type Steps,
  withoutBytes,
} from '../data/steps.ts';
import type { Capture } from '../table/capture.ts';
import { capturedTableOf } from '../table/captured-rows.ts';
import { tableIn } from '../table/data-codec.ts';
import { fold, type Graph } from '../table/graph.ts';
import { TableReader } from '../table/reader.ts';
import { tableOf, type WrittenTable } from '../table/writer.ts';
import {
  growthHeapOf,
  heapNeedsOf,
  type KeptViews,
  type Measure,
  measureOf,
  restoredMeasureOf,
  sampledCountOf,
} from './heap-needs.ts';
import { type Focus, jsonBytes } from './outline.ts';
import { plainViewOf } from './plain-view.ts';
import { outlineOf } from './state-outline.ts';
import { isTiny } from './tiny-state.ts';

/**
 * The store of one replica. Without a codec, its methods throw INVALID_OPTION, with the path, for a
 * state that is not data.
 */
export interface StateStore<State> {
  /** A copy of the initial state, as if it came from a snapshot. */
  first(initial: State): State;
  /** Encodes the state in a dry run, for at most a few milliseconds. */
  dryRunEncode(state: State): void;
  snapshot(state: State): Uint8Array | Iterable<Uint8Array>;
  /** As `snapshot`, for a part in a split or a dry run. It leaves the store's estimates alone. */
  partBytes(part: State): Uint8Array | Iterable<Uint8Array>;
  restore(data: SnapshotData): Promise<State>;
  /** As `restore`, for a part that is merged in. It leaves the store's estimates alone. */
  partIn(data: SnapshotData): Promise<State>;
  /** Yields an empty chunk per 64 KiB of state, then the hash. Undefined if it is not compared. */
  digest(state: State): Steps | undefined;
  outline(state: State, focus: Focus): Steps;
  /** Whether the last snapshot has already computed the next digest, which then costs nothing. */
  knowsDigest?(): boolean;
  /**
   * Takes over a capture (a quick copy) of the present state. A store with a codec lacks this
   * method.
   */
  adoptCapture?(state: State, capture: Capture): CapturedState;
  /** Must be called before the state changes. */
  noteChange(): void;
  /** @param commandCount the commands applied since the state was created or restored */
  memoryUse(state: State | undefined, commandCount: number, views?: KeptViews): MemoryUse;
}

/** A state as it was, whatever is applied to it later. */
export interface CapturedState {
  /** May be called once, and before `digest`. */
  snapshot(): Steps;
  /** Costs nothing if the whole snapshot was read before. */
  digest(): Steps;
}

/** The chunks that `dryRunEncode` encodes. */
const dryRunChunksMax = 4;
/**
 * With a `stateCodec`, a larger state has no dry runs, and is compared only with `compare: true`.
 */
const codecBytesMax = 4_194_304;
/** A guess at the heap of a decoded state and its view, for each byte of its encoding. */
const decodedBytesPerByte = 12;

/**
 * The store for the default encoding. Writing the table also yields the graph of its objects, from
 * which the digest is computed, and the counts (`measure`) for estimating the heap.
 */
export function tableStore<State extends object>(isCompared: boolean): StateStore<State> {
  let stateBytes: number | undefined;
  let measure: Measure | undefined;
  /** The last snapshot's digest. It serves one call only, as a bad query may mutate the state. */
  let snapshotDigest: Uint8Array | undefined;
  /** The reader of the running restore. */
  let reader: TableReader | undefined;

  function* measureTable(table: Steps<WrittenTable>, sampledCount: () => number): Steps<Graph> {
    const { graph, byteLength, rememberedCount, largest } = yield* withCodecAdvice(table);
    const objectCount = graph.edgeEnds.length;
    stateBytes = byteLength;
    measure = measureOf(sampledCount(), { objectCount, rememberedCount, largest });
    return graph;
  }

  const writeTable = (state: State): Steps<Graph> =>
    measureTable(tableOf(state), () => sampledCountOf(state));

  /** @param held is dropped as soon as its table is written */
  function capturedState(held: Capture | undefined, sampledCount: number): CapturedState {
    let digest: Uint8Array | undefined;
    function* snapshot(): Steps {
      if (held === undefined) return;
      const graph = yield* measureTable(capturedTableOf(held), () => sampledCount);
      if (isCompared) digest = yield* digestOf(graph);
      held = undefined;
    }
    return {
      snapshot,
      *digest() {
        yield* withoutBytes(snapshot());
        yield must(digest, 'only a state that is compared is asked for its digest');
      },
    };
  }

  function* snapshotOf(state: State): Steps {
    snapshotDigest = undefined;
    const graph = yield* writeTable(state);
    if (isCompared) snapshotDigest = yield* digestOf(graph);
  }

  return {
    first(initial) {
      stateBytes = runSteps<WrittenTable>(withCodecAdvice(tableOf(initial))).byteLength;
      return copyOf(initial);
    },
    dryRunEncode(state) {
      const pieces = withCodecAdvice(tableOf(state));
      for (let count = 0; count < dryRunChunksMax; count++) if (pieces.next().done === true) return;
    },
    snapshot: (state) => releasedAtEnd(snapshotOf(state)),
    partBytes: (part) => withCodecAdvice(tableOf(part)),
    async restore(data) {
      measure = undefined;
      stateBytes = data.byteLength;
      reader = new TableReader(data.byteLength);
      const table = await tableIn(data, data.byteLength, reader).finally(() => {
        reader = undefined;
      });
      const state = table.value as State;
      if (isObject(state)) measure = await runStepsYielding(restoredMeasureOf(state, table));
      return state;
    },
    partIn: async (data) => (await tableIn(data, data.byteLength)).value as State,
    *digest(state) {
      const known = snapshotDigest;
      snapshotDigest = undefined;
      yield known ?? (yield* digestOf(yield* withoutBytes(writeTable(state))));
    },
    *outline(state, focus) {
      yield jsonBytes(yield* withCodecAdvice(outlineOf(state, focus)));
    },
    knowsDigest: () => snapshotDigest !== undefined,
    adoptCapture(state, capture) {
      snapshotDigest = undefined;
      return capturedState(capture, sampledCountOf(state));
    },
    noteChange() {
      snapshotDigest = undefined;
    },
    memoryUse(state, commandCount, views) {
      if (state === undefined)
        return { stateBytes, spareHeapBytes: 0, imminentHeapBytes: reader?.imminentHeapBytes ?? 0 };
      const needs = heapNeedsOf(state, measure, commandCount, views);
      return { stateBytes, ...needs, _isTiny: isTiny(state) };
    },
  };
}

/**
 * Keeps a state with the application's codec. Equal states may have different bytes and different
 * caches, so replicas compare the state that a restore would give.
 *
 * @param compare the option of the definition
 */
export function codecStore<State extends object>(
  codec: Codec<State>,
  compare: boolean | undefined,
): StateStore<State> {
  let stateBytes: number | undefined;
  const isSmall = (): boolean => (stateBytes ?? 0) <= codecBytesMax;
  const isCompared = (): boolean => compare ?? isSmall();
  const encoded = (state: State): Uint8Array => {
    const bytes = codec.encode(state);
    stateBytes = bytes.byteLength;
    return bytes;
  };
  const partIn = async (data: SnapshotData): Promise<State> => codec.decode(await data.bytes());

  function* decodedDigest(bytes: Uint8Array): Steps {
    const { graph } = yield* withoutBytes(tableOf(plainViewOf(codec.decode(bytes))));
    yield yield* digestOf(graph);
  }

  return {
    first: (initial) => codec.decode(encoded(initial)),
    dryRunEncode(state) {
      if (isSmall()) encoded(state);
    },
    snapshot: encoded,
    partBytes: (part) => codec.encode(part),
    restore(data) {
      stateBytes = data.byteLength;
      return partIn(data);
    },
    partIn,
    digest(state) {
      const bytes = isCompared() ? encoded(state) : undefined;
      return bytes === undefined || !isCompared() ? undefined : decodedDigest(bytes);
    },
    *outline(state, focus) {
      yield jsonBytes(yield* outlineOf(plainViewOf(codec.decode(encoded(state))), focus));
    },
    noteChange() {},
    memoryUse(state, commandCount) {
      const codecBytes = (stateBytes ?? 0) * (isCompared() ? decodedBytesPerByte : 1);
      return {
        stateBytes,
        spareHeapBytes: codecBytes + (state ? growthHeapOf(state, commandCount) : 0),
      };
    },
  };
}

function* digestOf(graph: Graph): Steps<Uint8Array> {
  const { lows, highs } = yield* fold(graph);
  return Buffer.from(String(new Hash().reset(lows.at(0), highs.at(0))), 'hex');
}

function* withCodecAdvice<Result>(steps: Steps<Result>): Steps<Result> {
  try {
    return yield* steps;
  } catch (error) {
    if (!(error instanceof NotDataError)) throw error;
    throw invalidOption('stateCodec', `is needed for this state, because ${error.message}`);
  }
}
