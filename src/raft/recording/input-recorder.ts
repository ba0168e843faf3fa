// Always records the last inputs of a Raft core, for the crash report of a replica that breaks an
// invariant. Every message passes through here. So frequent inputs are written as a few 32-bit
// words, relative to the start of their segment, without any allocation. Rare inputs, and those
// that do not fit, are kept as objects next to the words. There are two segments, each of which
// begins with a copy of the state and can be replayed from there. When the newer one is full, the
// older one is dropped. `recording-reader.ts` reads this format.

import { must } from '../../base/assert.ts';
import type { RaftState } from '../state.ts';
import {
  type AppendEntries,
  type AppendEntriesResponse,
  type Entry,
  EntryKind,
  type Heartbeat,
  type HeartbeatResponse,
  type LogIndex,
  type Message,
  type ProposedEntry,
  type ReplicaId,
  type Snapshot,
  type StorageAppended,
  type StorageApplied,
  type Term,
} from '../types.ts';
import type { CoreAnswer, CoreInput } from './core-input.ts';
import { type CoreCopy, copyCore } from './core-state.ts';
import { hexOf, hollowMessage, hollowSnapshot, runsOf } from './hollow.ts';

/** The low bits of the first word of an input or an answer. The high bits hold a small number. */
export const Code = {
  /** Number: how often the cycle that begins here was repeated; see `recordTick`. */
  tick: 0,
  takeReady: 1,
  advance: 2,
  /** Not an input: the term of the following messages, relative to the segment's. */
  term: 3,
  /** Messages. Number: the sender. */
  appendEntries: 4,
  appendMixed: 5,
  acknowledgement: 6,
  heartbeat: 7,
  heartbeatResponse: 8,
  storageAppended: 9,
  storageApplied: 10,
  /** Number: the count of entries, which all have the same size. */
  propose: 11,
  proposeMixed: 12,
  /** An input or an answer that is kept as an object. Number: its position among the objects. */
  object: 13,
  /** Answers. Number: the random number drawn, or the count of entries. */
  drawn: 14,
  entries: 15,
  noEntries: 16,
  noSnapshot: 17,
} as const;
export const codeBits = 5;
export const codeMask = 0x1f;
const numberMax = 0x3ff_ffff;

/**
 * Mixed entries are written as pairs: a payload size, and the number of consecutive entries that
 * have it. In place of the size, `term` announces the term of the following entries, relative to
 * the segment's, which is the initial one; and `confChange` a configuration change, whose payload
 * is among the objects.
 */
export const Mark = { term: -1, confChange: -2 } as const;
/** Written for a heartbeat without a read round. */
export const noRound = -1;

/** Consecutive inputs and their answers. */
export interface Segment {
  /** The state before the first input. The words begin with the entries that were in memory. */
  readonly begin: CoreCopy;
  readonly baseTerm: Term;
  readonly baseIndex: LogIndex;
  readonly words: Int32Array;
  /** Words in use. */
  readonly wordCount: number;
  readonly objects: readonly RecordedObject[];
}

/** Inputs, answers, and payloads of configuration changes in hexadecimal. */
export type RecordedObject = CoreInput | CoreAnswer | string;

export interface Recording {
  // The newer segment. The fields that every input needs come first, so that they share a cache
  // line.
  words: Int32Array;
  /** Where the next word goes. */
  at: number;
  /** From here on, inputs call `makeRoom` first. Invariant: `inputWordsMax` words follow. */
  checkAt: number;
  /** The term of the messages being written. */
  term: Term;
  baseIndex: LogIndex;
  baseTerm: Term;
  /** The end of the segment. Every object moves it closer. */
  endAt: number;
  /** Absent until the first input, and from `forgetInputs` until the next input. */
  begin: CoreCopy | undefined;
  objects: RecordedObject[];
  /** Where the current cycle (the inputs from one tick to the next) and the previous one begin. */
  cycleAt: number;
  previousCycleAt: number;
  /** Words saved by counting repeated cycles. */
  repeatedWords: number;

  /** Size of a segment without its initial state. Objects count too. */
  readonly segmentWordsMax: number;
  older: Segment | undefined;
}

/** Words of an input without its entries. */
const inputWordsMax = 8;
/**
 * The initial array size: the largest typed array that V8 allocates cheaply, on its heap. The
 * segment of a busy partition soon grows to its full size.
 */
const firstWords = 16;
const growthFactor = 8;
/** Longer cycles are not compared with the previous one. */
const cycleWordsMax = 64;
/** Bounds the repeated words of a segment, or a replay of a long idle time would not end. */
const repeatedWordsMax = 1_000_000;
const bytesPerWord = 4;
/** Approximate size of an object, and of each run of entries in it. */
const objectBytes = 160;
const runBytes = 64;

/** A replica's state with the recording of its inputs, which is absent when nothing is recorded. */
export interface Raft extends RaftState {
  readonly recording: Recording | undefined;
}

export function newRecording(bytesMax: number): Recording {
  return {
    words: noWords,
    at: 0,
    checkAt: 0,
    term: 0,
    baseIndex: 0,
    baseTerm: 0,
    endAt: 0,
    begin: undefined,
    objects: [],
    cycleAt: 0,
    previousCycleAt: 0,
    repeatedWords: 0,
    segmentWordsMax: Math.floor(bytesMax / 2 / bytesPerWord),
    older: undefined,
  };
}

/** Begins a segment with the current state. */
export function beginSegment(raft: Raft, recording: Recording): void {
  const { log } = raft;
  recording.begin = copyCore(raft);
  recording.baseTerm = raft.currentTerm;
  recording.term = raft.currentTerm;
  recording.baseIndex = log.lastIndex;
  recording.at = 0;
  recording.objects = [];
  recording.repeatedWords = 0;
  recordEntries(recording, log.tail);
  recording.cycleAt = recording.at;
  recording.previousCycleAt = recording.at;
  // A long tail is expensive to copy, so a segment that begins with one is longer.
  recording.endAt = recording.at + Math.max(recording.segmentWordsMax, log.tail.length >>> 2);
  updateCheckAt(recording);
}

const noWords = new Int32Array(0);

/** Frees both segments. The next input begins a new one. */
export function forgetInputs(recording: Recording): void {
  recording.begin = recording.older = undefined;
  recording.words = noWords;
  recording.objects = [];
  recording.at = recording.checkAt = recording.endAt = 0;
}

/** Records any input. Frequent ones have their own functions. */
export function recordInput(raft: Raft, input: CoreInput): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  putObject(recording, input);
}

/** A tick ends a cycle. A cycle that equals the previous one only raises that one's count. */
export function recordTick(raft: Raft): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  const { words, cycleAt, previousCycleAt } = recording;
  const length = recording.at - cycleAt;
  if (length > 0 && length === cycleAt - previousCycleAt && isRepetition(recording, length)) {
    words[previousCycleAt] = (words[previousCycleAt] as number) + (1 << codeBits);
    recording.at = cycleAt;
    recording.repeatedWords += length;
    if (recording.repeatedWords > repeatedWordsMax) recording.endAt = recording.checkAt = 0;
  } else {
    recording.previousCycleAt = cycleAt;
    recording.cycleAt = recording.at;
  }
  put(recording, Code.tick);
}

/** Cycles with objects are never equal, because the numbers of the objects differ. */
function isRepetition({ words, cycleAt, previousCycleAt }: Recording, length: number): boolean {
  const first = words[previousCycleAt] as number;
  if (length > cycleWordsMax || first >> codeBits === numberMax) return false;
  if ((first & codeMask) !== Code.tick || words[cycleAt] !== Code.tick) return false;
  for (let i = 1; i < length; i++) {
    if (words[previousCycleAt + i] !== words[cycleAt + i]) return false;
  }
  return true;
}

/** Records an input that has no data. */
export function recordPlain(raft: Raft, code: typeof Code.takeReady | typeof Code.advance): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  const { words, at } = recording;
  words[at] = code;
  recording.at = at + 1;
}

export function recordPropose(raft: Raft, entries: readonly ProposedEntry[]): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  const { words, at } = recording;
  const first = entries[0];
  const bytes = first === undefined ? 0 : first.end - first.start;
  // This loop visits every entry of the log, so it avoids a branch per entry.
  let mismatchBits = 0;
  for (let i = 0; i < entries.length; i++) {
    const { kind, start, end } = entries[i] as ProposedEntry;
    mismatchBits |= (end - start - bytes) | (kind ^ EntryKind.normal);
  }
  if (mismatchBits !== 0) {
    put(recording, Code.proposeMixed | (entries.length << codeBits));
    putProposed(recording, entries);
    return;
  }
  words[at] = Code.propose | (entries.length << codeBits);
  words[at + 1] = bytes;
  recording.at = at + 2;
}

/** Records a rare message. */
export function recordMessage(raft: Raft, message: Message): void {
  if (raft.recording === undefined) return;
  recordInput(raft, { kind: 'step', message: hollowMessage(message) });
}

// The frequent messages each have their own function, with much the same code. Sharing it would
// cost as much as the writing: calls, and property reads on objects of different shapes. Messages
// that do not fit are recorded as rare ones.

export function recordStorageAppended(raft: Raft, message: StorageAppended): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (!isPrepared(recording, message.term) && !tryPrepare(raft, recording, message.term)) {
    return recordMessage(raft, message);
  }
  const { words, at } = recording;
  const { last, snapshotIndex } = message;
  if (last === undefined || snapshotIndex !== undefined || last.term !== message.term) {
    return recordMessage(raft, message);
  }
  const lastIndex = last.index - recording.baseIndex;
  if ((lastIndex | 0) !== lastIndex) return recordMessage(raft, message);
  words[at] = Code.storageAppended;
  words[at + 1] = lastIndex;
  recording.at = at + 2;
}

export function recordStorageApplied(raft: Raft, message: StorageApplied): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  const { words, at } = recording;
  const { bytes } = message;
  const index = message.index - recording.baseIndex;
  if ((index | 0) !== index || (bytes | 0) !== bytes) return recordMessage(raft, message);
  words[at] = Code.storageApplied;
  words[at + 1] = index;
  words[at + 2] = bytes;
  recording.at = at + 3;
}

export function recordAcknowledgement(raft: Raft, message: AppendEntriesResponse): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (!isPrepared(recording, message.term) && !tryPrepare(raft, recording, message.term)) {
    return recordMessage(raft, message);
  }
  const { words, at } = recording;
  const { from } = message;
  const index = message.index - recording.baseIndex;
  const isPlain = !message.rejected && (message.hintIndex | message.hintTerm) === 0;
  if (!isPlain || !isAddressEncodable(raft, from, message.to) || (index | 0) !== index) {
    return recordMessage(raft, message);
  }
  words[at] = Code.acknowledgement | (from << codeBits);
  words[at + 1] = index;
  recording.at = at + 2;
}

export function recordHeartbeat(raft: Raft, message: Heartbeat): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (!isPrepared(recording, message.term) && !tryPrepare(raft, recording, message.term)) {
    return recordMessage(raft, message);
  }
  const { words, at } = recording;
  const { from, readRound: round = noRound } = message;
  const commit = message.leaderCommit - recording.baseIndex;
  if (
    !isAddressEncodable(raft, from, message.to) ||
    (commit | 0) !== commit ||
    (round | 0) !== round
  ) {
    return recordMessage(raft, message);
  }
  words[at] = Code.heartbeat | (from << codeBits);
  words[at + 1] = commit;
  words[at + 2] = round;
  recording.at = at + 3;
}

export function recordHeartbeatResponse(raft: Raft, message: HeartbeatResponse): void {
  const { recording } = raft;
  if (recording === undefined) return;
  if (!isPrepared(recording, message.term) && !tryPrepare(raft, recording, message.term)) {
    return recordMessage(raft, message);
  }
  const { words, at } = recording;
  const { from, readRound: round = noRound } = message;
  if (!isAddressEncodable(raft, from, message.to) || (round | 0) !== round) {
    return recordMessage(raft, message);
  }
  words[at] = Code.heartbeatResponse | (from << codeBits);
  words[at + 1] = round;
  recording.at = at + 2;
}

export function recordAppend(raft: Raft, message: AppendEntries): void {
  const { recording } = raft;
  if (recording === undefined) return;
  const { term, from, entries, prevLogIndex } = message;
  if (!isPrepared(recording, term) && !tryPrepare(raft, recording, term)) {
    return recordMessage(raft, message);
  }
  const { words, at, baseIndex } = recording;
  const prevIndex = prevLogIndex - baseIndex;
  const commit = message.leaderCommit - baseIndex;
  const fitsInWords = (prevIndex | 0) === prevIndex && (commit | 0) === commit;
  if (!isAddressEncodable(raft, from, message.to) || !fitsInWords)
    return recordMessage(raft, message);
  const first = entries[0];
  const bytes = first === undefined ? 0 : first.end - first.start;
  let mismatchBits = message.prevLogTerm - term;
  let index = prevLogIndex;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    index += 1;
    mismatchBits |= (entry.end - entry.start - bytes) | (entry.kind ^ EntryKind.normal);
    mismatchBits |= (entry.term - term) | (entry.index - index);
  }
  if (mismatchBits !== 0 || bytes < 0) return recordMixedAppend(raft, recording, message);
  words[at] = Code.appendEntries | (from << codeBits);
  words[at + 1] = prevIndex;
  words[at + 2] = commit;
  words[at + 3] = entries.length;
  words[at + 4] = bytes;
  recording.at = at + 5;
}

/** Records an append whose entries differ in size or term. */
function recordMixedAppend(raft: Raft, recording: Recording, message: AppendEntries): void {
  const { at, baseIndex, baseTerm } = recording;
  const { from, entries, prevLogIndex } = message;
  const prevTerm = message.prevLogTerm - baseTerm;
  if (!isWord(prevTerm)) return recordMessage(raft, message);
  put(recording, Code.appendMixed | (from << codeBits));
  put(recording, prevLogIndex - baseIndex);
  put(recording, message.leaderCommit - baseIndex);
  put(recording, entries.length);
  put(recording, prevTerm);
  if (tryPutEntries(recording, entries, prevLogIndex + 1)) return;
  recording.at = at;
  recordMessage(raft, message);
}

/** Whether a message of `term` can be written without further preparation. */
function isPrepared(recording: Recording, term: Term): boolean {
  return recording.at < recording.checkAt && recording.term === term;
}

/** Makes room for a message of `term`. @returns false when the term does not fit */
function tryPrepare(raft: Raft, recording: Recording, term: Term): boolean {
  if (recording.at >= recording.checkAt) makeRoom(raft, recording);
  if (recording.term === term) return true;
  const offset = term - recording.baseTerm;
  if (!isWord(offset)) return false;
  put(recording, Code.term);
  put(recording, offset);
  recording.term = term;
  return true;
}

/** Whether the message is for this replica, and the sender's id fits in the first word. */
function isAddressEncodable(raft: Raft, from: ReplicaId, to: ReplicaId): boolean {
  return to === raft.id && (from & numberMax) === from;
}

function isWord(value: number): boolean {
  return (value | 0) === value;
}

function putProposed(recording: Recording, entries: readonly ProposedEntry[]): void {
  let bytes = 0;
  let count = 0;
  for (const entry of entries) {
    const size = entry.end - entry.start;
    if (size === bytes && entry.kind === EntryKind.normal) {
      count += 1;
      continue;
    }
    if (count > 0) putPair(recording, bytes, count);
    count = 0;
    if (entry.kind === EntryKind.normal) {
      bytes = size;
      count = 1;
    } else {
      putConfChange(recording, entry);
    }
  }
  if (count > 0) putPair(recording, bytes, count);
}

/** Records an answer of the store; undefined if it has to load the entries. */
export function recordEntries(recording: Recording, entries: readonly Entry[] | undefined): void {
  if (entries === undefined) return put(recording, Code.noEntries);
  const { at } = recording;
  const firstIndex = entries[0]?.index ?? recording.baseIndex;
  const offset = firstIndex - recording.baseIndex;
  if (isWord(offset) && entries.length <= numberMax) {
    put(recording, Code.entries | (entries.length << codeBits));
    put(recording, offset);
    if (tryPutEntries(recording, entries, firstIndex)) return;
    recording.at = at;
  }
  putObject(recording, { kind: 'entries', entries: runsOf(entries) });
}

/**
 * @returns false when they are not contiguous or their terms do not fit: the caller then removes
 *   what was written
 */
function tryPutEntries(
  recording: Recording,
  entries: readonly Entry[],
  firstIndex: LogIndex,
): boolean {
  let term = recording.baseTerm;
  let bytes = 0;
  let count = 0;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    const size = entry.end - entry.start;
    if (entry.index !== firstIndex + i || !isWord(size) || size < 0) return false;
    if (size === bytes && entry.term === term && entry.kind === EntryKind.normal) {
      count += 1;
      continue;
    }
    if (count > 0) putPair(recording, bytes, count);
    count = 0;
    if (entry.term !== term) {
      term = entry.term;
      if (!isWord(term - recording.baseTerm)) return false;
      putPair(recording, Mark.term, term - recording.baseTerm);
    }
    if (entry.kind === EntryKind.normal) {
      bytes = size;
      count = 1;
    } else {
      putConfChange(recording, entry);
    }
  }
  if (count > 0) putPair(recording, bytes, count);
  return true;
}

function putConfChange(recording: Recording, { bytes, start, end }: ProposedEntry): void {
  putPair(recording, Mark.confChange, recording.objects.length);
  noteObject(recording, hexOf(bytes.subarray(start, end)));
}

/** @returns `value` */
export function recordDrawn(recording: Recording, value: number): number {
  if ((value & numberMax) === value) put(recording, Code.drawn | (value << codeBits));
  else putObject(recording, { kind: 'drawn', value });
  return value;
}

export function recordSnapshot(recording: Recording, snapshot: Snapshot | undefined): void {
  if (snapshot === undefined) put(recording, Code.noSnapshot);
  else putObject(recording, { kind: 'snapshot', snapshot: hollowSnapshot(snapshot) });
}

/** Makes room for an input, in this segment or in a new one. */
function makeRoom(raft: Raft, recording: Recording): void {
  if (recording.at >= recording.endAt) beginNextSegment(raft, recording);
  while (recording.at + inputWordsMax > recording.words.length) grow(recording);
  updateCheckAt(recording);
}

function updateCheckAt(recording: Recording): void {
  recording.checkAt = Math.min(recording.endAt, recording.words.length - inputWordsMax);
}

function beginNextSegment(raft: Raft, recording: Recording): void {
  const spare = recording.older?.words;
  if (recording.begin !== undefined) recording.older = newerSegment(recording);
  const isSpare = spare !== undefined && spare.length <= 2 * recording.segmentWordsMax;
  recording.words = isSpare ? spare : new Int32Array(firstWords);
  beginSegment(raft, recording);
}

export function newerSegment(recording: Recording): Segment {
  const { begin, baseTerm, baseIndex, words, at: wordCount, objects } = recording;
  const known = must(begin, 'an open core has begun its recording');
  return { begin: known, baseTerm, baseIndex, words, wordCount, objects };
}

function put(recording: Recording, word: number): void {
  if (recording.at === recording.words.length) grow(recording);
  recording.words[recording.at] = word;
  recording.at += 1;
}

function putPair(recording: Recording, first: number, second: number): void {
  put(recording, first);
  put(recording, second);
}

function putObject(recording: Recording, object: CoreInput | CoreAnswer): void {
  put(recording, Code.object | (recording.objects.length << codeBits));
  noteObject(recording, object);
}

/** The size of an object reduces the room for words. */
function noteObject(recording: Recording, object: RecordedObject): void {
  recording.objects.push(object);
  recording.endAt -= Math.ceil(bytesOfObject(object) / bytesPerWord);
  updateCheckAt(recording);
}

function bytesOfObject(object: RecordedObject): number {
  if (typeof object === 'string') return objectBytes + object.length;
  if ('entries' in object) return objectBytes + runBytes * (object.entries?.length ?? 0);
  const isAppend = object.kind === 'step' && object.message.type === 'appendEntries';
  return objectBytes + (isAppend ? runBytes * object.message.entries.length : 0);
}

/** Multiplies the array's size, but not far beyond the end that most segments reach. */
function grow(recording: Recording): void {
  const { words, endAt } = recording;
  const full = endAt + inputWordsMax;
  const larger = Math.max(firstWords, words.length * growthFactor);
  const grown = new Int32Array(full > words.length ? Math.min(larger, full) : larger);
  grown.set(words);
  recording.words = grown;
}
