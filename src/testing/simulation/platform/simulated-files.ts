// The files of one simulated disk. They outlive processes. Synced data stays. A power loss keeps
// any of the unsynced sectors, and a prefix of the unsynced changes to the directory. Files may be
// sparse: a write that fails when it reaches a hole may have stored the bytes before the hole.

import { must } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { blockBytes } from '../../../wal/files/direct-writes.ts';
import type { Files, StoredFile } from '../../../wal/files/files.ts';
import { nameError } from '../../../wal/files/memory-files.ts';
import { joined } from '../../snapshot-bytes.ts';

/** What happened to the bytes that were not synced. */
export type UnsyncedFate = 'none' | 'lost' | 'kept' | 'torn';

/** A file operation. `names` changes the directory: create, rename or remove. */
export type FileStep = 'write' | 'sync' | 'read' | 'names';

/** The process that uses the files. It decides how long a step takes and whether the step fails. */
export interface FilesOwner {
  readonly isDead: boolean;
  /** Precedes the step. Rejects if the step fails, and never settles if the process dies. */
  beforeStep(step: FileStep, byteLength: number): Promise<void>;
  /** Called after the step has taken effect. */
  afterStep(step: FileStep): Promise<void>;
}

export interface SimulatedFiles {
  /** The size of the disk. A write that needs more fails with ENOSPC. Infinite at first. */
  capacityBytes: number;
  /** What the files take, without their holes. */
  usedBytes(): number;
  attach(owner: FilesOwner): Files;
  /** Simulates a power loss. @returns what became of the unsynced bytes */
  losePower(): UnsyncedFate;
  wipe(): void;
  flipBit(place: { readonly name: string; readonly offset: number; readonly bit: number }): void;
  /** The present content of every file, synced or not. */
  contents(): ReadonlyMap<string, Uint8Array>;
  /** Replaces all files by synced copies of these. */
  restore(contents: ReadonlyMap<string, Uint8Array>): void;
}

interface SimulatedFile {
  content: Uint8Array;
  /** The content at the last sync. */
  synced: Uint8Array;
  /** The writes since the last sync. */
  unsynced: { readonly position: number; readonly bytes: Uint8Array }[];
  /** The number of synced writes. */
  syncedCount: number;
  /**
   * The unallocated blocks of a sparse file: a write has skipped them, and none has filled them.
   */
  readonly holes: Set<number>;
}

type Directory = Map<string, SimulatedFile>;

const sectorBytes = 512;
const fates: readonly UnsyncedFate[] = ['lost', 'kept', 'torn', 'torn'];

/**
 * Makes an empty disk.
 * @param unsynced whether a power loss drops unsynced writes at random, or all of them
 */
export function simulatedFiles(
  random: Random,
  unsynced: 'chance' | 'lost' = 'chance',
): SimulatedFiles {
  let names: Directory = new Map();
  /** The directory at its last sync, and after every change since. */
  let syncedNames: Directory = new Map();
  let changes: Directory[] = [];
  /** The number of synced changes. */
  let syncedCount = 0;
  let lockHolder: FilesOwner | undefined;
  const changed = (): void => {
    changes.push(new Map(names));
  };
  const freeBytes = (): number => Math.max(0, disk.capacityBytes - disk.usedBytes());
  const disk: SimulatedFiles = {
    capacityBytes: Number.POSITIVE_INFINITY,
    usedBytes() {
      let bytes = 0;
      for (const { content, holes } of names.values())
        bytes += content.byteLength - holes.size * blockBytes;
      return bytes;
    },
    attach: (owner) => ({
      freeBytes,
      async claim() {
        if (lockHolder !== undefined && !lockHolder.isDead && lockHolder !== owner) {
          throw new KommanderError('the simulated store is open elsewhere', { code: 'WAL_LOCKED' });
        }
        lockHolder = owner;
      },
      async release() {
        if (lockHolder === owner) lockHolder = undefined;
      },
      allowsHoles: () => true,
      async list() {
        await owner.beforeStep('read', 0);
        return [...names].map(([name, { content }]) => ({ name, byteLength: content.byteLength }));
      },
      async open(name, { create }) {
        await owner.beforeStep(create ? 'names' : 'read', 0);
        if (create === names.has(name)) throw nameError(name, create);
        const file = names.get(name) ?? newFile();
        if (create) {
          names.set(name, file);
          changed();
        }
        return openFile(file, { owner, random, freeBytes });
      },
      async rename(from, to) {
        await owner.beforeStep('names', 0);
        const file = names.get(from);
        if (file === undefined) throw nameError(from, false);
        names.delete(from);
        names.set(to, file);
        changed();
        await owner.afterStep('names');
      },
      async remove(name) {
        await owner.beforeStep('names', 0);
        if (names.delete(name)) changed();
        await owner.afterStep('names');
      },
      async syncNames() {
        // The sync does not cover changes that are made while it runs.
        const covered = new Map(names);
        const coveredCount = syncedCount + changes.length;
        await owner.beforeStep('sync', 0);
        // A sync that began later may have finished already, and covered more.
        if (coveredCount > syncedCount) {
          syncedNames = covered;
          changes = changes.slice(coveredCount - syncedCount);
          syncedCount = coveredCount;
        }
        await owner.afterStep('sync');
      },
    }),
    losePower() {
      const files = new Set([...names.values(), ...syncedNames.values()]);
      const isLost = unsynced === 'lost';
      const drawn = isLost ? 'lost' : must(fates[random.below(fates.length)], 'one of them');
      const fate = [...files].some((file) => file.unsynced.length > 0) ? drawn : 'none';
      // Changes of names reach the disk in their order.
      const survivingChangeCount = isLost ? 0 : random.below(changes.length + 1);
      names = new Map(survivingChangeCount === 0 ? syncedNames : changes[survivingChangeCount - 1]);
      for (const file of files) loseUnsynced(file, random, fate);
      syncedNames = new Map(names);
      changes = [];
      return fate;
    },
    wipe() {
      names = new Map();
      syncedNames = new Map();
      changes = [];
    },
    flipBit({ name, offset, bit }) {
      const file = must(names.get(name), `${name} is there`);
      for (const bytes of new Set([file.content, file.synced])) {
        if (offset < bytes.byteLength) bytes[offset] = (bytes[offset] as number) ^ (1 << bit);
      }
    },
    restore(contents) {
      names = new Map();
      for (const [name, bytes] of contents) {
        names.set(name, { ...newFile(), content: bytes.slice(), synced: bytes.slice() });
      }
      syncedNames = new Map(names);
      changes = [];
    },
    contents: () => new Map([...names].map(([name, { content }]) => [name, content])),
  };
  return disk;
}

/** Takes an image of files that no process uses. @returns a function that restores the image */
export function imageOf(files: SimulatedFiles): () => void {
  const contents = new Map([...files.contents()].map(([name, bytes]) => [name, bytes.slice()]));
  return () => files.restore(contents);
}

function newFile(): SimulatedFile {
  const empty = { content: new Uint8Array(0), synced: new Uint8Array(0) };
  return { ...empty, unsynced: [], syncedCount: 0, holes: new Set() };
}

function openFile(
  file: SimulatedFile,
  {
    owner,
    random,
    freeBytes,
  }: { readonly owner: FilesOwner; readonly random: Random; readonly freeBytes: () => number },
): StoredFile {
  return {
    byteLength: file.content.byteLength,
    hasHoles: file.holes.size > 0,
    async write(parts, position) {
      const bytes = joined(parts);
      const end = position + bytes.byteLength;
      const holes = blocksOf(position, end).filter((block) => file.holes.has(block));
      const addedBytes = Math.max(0, end - Math.max(position, file.content.byteLength));
      const growthBytes = addedBytes + holes.length * blockBytes;
      try {
        await owner.beforeStep('write', growthBytes);
        if (growthBytes > freeBytes())
          throw Object.assign(new Error('the simulated disk is used up'), { code: 'ENOSPC' });
      } catch (error) {
        const failingBlock = holes.length > 0 ? (holes[random.below(holes.length)] as number) : 0;
        if (failingBlock * blockBytes > position)
          store(file, position, bytes.subarray(0, failingBlock * blockBytes - position));
        throw error;
      }
      store(file, position, bytes);
      await owner.afterStep('write');
    },
    async sync() {
      // The sync does not cover writes that are made while it runs.
      const coveredCount = file.syncedCount + file.unsynced.length;
      await owner.beforeStep('sync', 0);
      // A sync that began later may have finished already, and covered more.
      const newlyCount = Math.max(0, coveredCount - file.syncedCount);
      for (const { position, bytes } of file.unsynced.splice(0, newlyCount)) {
        file.synced = withBytesAt(file.synced, position, bytes);
      }
      file.syncedCount += newlyCount;
      await owner.afterStep('sync');
    },
    async read({ position, byteLength }) {
      await owner.beforeStep('read', 0);
      return file.content.slice(position, position + byteLength);
    },
    async close() {},
  };
}

function store(file: SimulatedFile, position: number, bytes: Uint8Array): void {
  const firstFree = Math.ceil(file.content.byteLength / blockBytes) * blockBytes;
  for (const block of blocksOf(firstFree, position)) file.holes.add(block);
  for (const block of blocksOf(position, position + bytes.byteLength)) file.holes.delete(block);
  file.content = withBytesAt(file.content, position, bytes);
  file.unsynced.push({ position, bytes });
}

/** The numbers of the blocks that hold the bytes `from … end - 1`. */
function blocksOf(from: number, end: number): number[] {
  const first = Math.floor(from / blockBytes);
  const length = end > from ? Math.ceil(end / blockBytes) - first : 0;
  return Array.from({ length }, (_, at) => first + at);
}

/** Keeps none, all, or a random choice of the sectors that were written since the last sync. */
function loseUnsynced(file: SimulatedFile, random: Random, fate: UnsyncedFate): void {
  for (const { position, bytes } of file.unsynced) {
    for (let at = 0; at < bytes.byteLength;) {
      const sectorEnd = (Math.floor((position + at) / sectorBytes) + 1) * sectorBytes - position;
      const end = Math.min(bytes.byteLength, sectorEnd);
      const isKept = fate === 'torn' ? random.below(2) === 0 : fate === 'kept';
      if (isKept) file.synced = withBytesAt(file.synced, position + at, bytes.subarray(at, end));
      at = end;
    }
  }
  file.unsynced = [];
  file.content = file.synced.slice();
}

function withBytesAt(content: Uint8Array, position: number, bytes: Uint8Array): Uint8Array {
  const end = position + bytes.byteLength;
  const target = end <= content.byteLength ? content : grown(content, end);
  target.set(bytes, position);
  return target;
}

/** Extends the content with zeros. Spare room in the buffer saves a copy at most writes. */
function grown(content: Uint8Array, byteLength: number): Uint8Array {
  if (byteLength <= content.buffer.byteLength) return new Uint8Array(content.buffer, 0, byteLength);
  const buffer = new ArrayBuffer(2 * byteLength);
  new Uint8Array(buffer).set(content);
  return new Uint8Array(buffer, 0, byteLength);
}
