// Encodes what nodes remember of a continuous backup (`memory.ts`): a summary, and the cuts
// (recovery points) that are not uploaded yet. Both are sent to peers and stored in the metadata of
// the log store. A cut names its map by version, because many cuts share one map.

import type { KeptCut, Mark, Stamp, Summary, VersionNeed } from '../backup/memory.ts';
import { must } from '../base/assert.ts';
import { MalformedBytesError } from '../base/bytes.ts';
import {
  type Codec,
  decode,
  encode,
  flag,
  list,
  optional,
  record,
  text,
  versioned,
  whole,
} from '../base/codec.ts';
import { hasSameItems } from '../base/same-items.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import { mapCodec } from '../cluster/map-format.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import { decodeMetadata, metaKeys } from '../node/shared/index.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { LogIndex } from '../raft/types.ts';
import { noSummary, type Remembered, type StampedSummary } from './state.ts';

/** A cut as it is stored and sent. */
export interface PackedCut {
  readonly stamp: Stamp;
  readonly timestamp: Timestamp;
  readonly mapVersion: number;
  /** In the order of the map. */
  readonly indexes: readonly LogIndex[];
}

/** Cuts are stored in pages, so that a new cut rewrites only the last page. */
export const cutsPerPage = 32;
const unlimited = Number.MAX_SAFE_INTEGER;

export const stampCodec: Codec<Stamp> = record<Stamp>({ term: whole, count: whole });

const digests = list(whole, 64);
const mark = record<Mark>({ place: text, sequence: whole, timeMs: whole, digests, isLarge: flag });
const need = record<VersionNeed>({ machine: text, ofNewestCut: whole, ofAnyCut: whole });

export const summaryCodec: Codec<StampedSummary> = record<Summary & { readonly stamp: Stamp }>({
  stamp: stampCodec,
  marks: list(mark, 64),
  storedStamp: stampCodec,
  needs: optional(list(need, partitionCountMax)),
});

export const cutsCodec: Codec<readonly PackedCut[]> = list(
  record<PackedCut>({
    stamp: stampCodec,
    timestamp: whole,
    mapVersion: whole,
    indexes: list(whole, partitionCountMax),
  }),
  unlimited,
);

export const mapsCodec: Codec<readonly PartitionMap[]> = list(mapCodec, unlimited);

const stored = {
  summary: versioned(1, summaryCodec),
  maps: versioned(1, mapsCodec),
  page: versioned(1, cutsCodec),
};

/** Replaces the map of a cut by its version. */
export function packCut({ stamp, timestamp, map, indexes }: KeptCut): PackedCut {
  const indexOf = (id: number): LogIndex => must(indexes.get(id), 'a cut has every partition');
  return {
    stamp,
    timestamp,
    mapVersion: map.version,
    indexes: [...map.entries.keys()].map(indexOf),
  };
}

/** @throws MalformedBytesError a cut fits none of the maps */
export function unpackCuts(cuts: readonly PackedCut[], maps: readonly PartitionMap[]): KeptCut[] {
  const byVersion = new Map(maps.map((map) => [map.version, map]));
  return cuts.map(({ stamp, timestamp, mapVersion, indexes }) => {
    const map = byVersion.get(mapVersion);
    if (map?.entries.size !== indexes.length)
      throw new MalformedBytesError(`a cut does not fit version ${mapVersion} of the map`);
    const ids = [...map.entries.keys()];
    return { stamp, timestamp, map, indexes: new Map(ids.map((id, at) => [id, indexes[at] ?? 0])) };
  });
}

/** The metadata in which `next` differs from `former`. It must be stored in one batch. */
export function changedMeta(former: Remembered, next: Remembered): Map<string, Uint8Array> {
  const meta = new Map<string, Uint8Array>();
  if (next.summary !== former.summary)
    meta.set(metaKeys.backup, encode(stored.summary, next.summary));
  if (!hasSameItems(former.maps, next.maps))
    meta.set(metaKeys.backupMaps, encode(stored.maps, next.maps));
  const endAt = next.cuts === former.cuts ? 0 : Math.max(former.cuts.length, next.cuts.length);
  for (let at = 0; at < endAt; at += cutsPerPage) {
    const page = next.cuts.slice(at, at + cutsPerPage);
    if (!hasSameItems(former.cuts.slice(at, at + cutsPerPage), page))
      meta.set(pageKey(at / cutsPerPage), encode(stored.page, page.map(packCut)));
  }
  return meta;
}

function pageKey(page: number): string {
  return `${metaKeys.backupCuts}-${page}`;
}

/** What a node has stored; nothing at its first start. @throws WAL_CORRUPT */
export function decodeRemembered(meta: ReadonlyMap<string, Uint8Array>): Remembered {
  const read = <Value>(key: string, codec: Codec<Value>): Value | undefined => {
    const bytes = meta.get(key);
    return bytes && decode(codec, bytes);
  };
  return decodeMetadata('the memory of the backup', () => {
    const maps = read(metaKeys.backupMaps, stored.maps) ?? [];
    const cuts: PackedCut[] = [];
    for (let page = 0; meta.has(pageKey(page)); page++)
      cuts.push(...(read(pageKey(page), stored.page) ?? []));
    const summary = read(metaKeys.backup, stored.summary) ?? noSummary;
    return { summary, maps, cuts: unpackCuts(cuts, maps) };
  });
}
