// Nodes tell each other about their releases in the genesis message, and store a part of what they hear.

import { utf8Bytes, utf8Text } from '../../../base/bytes.ts';
import { ownGeneration } from '../../../base/release.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { Endpoint, GenesisItem } from '../../../ports/transport.ts';
import { features } from '../../peers/features.ts';
import { generationWithoutLevel, levelOf, type Releases } from '../../peers/releases.ts';
import type { Peer } from '../../peers/table.ts';
import { noteVersions } from '../../peers/table.ts';
import { reviewLevel } from '../../replica/storage/cluster-level.ts';
import { decodeMetadata, decodeNumber, metaKeys } from '../../shared/formats/meta.ts';
import type { Control } from '../state/context.ts';
import type { FoundStarts } from './untimed-starts.ts';

type Metadata = ReadonlyMap<string, Uint8Array>;
type Opening = Pick<Control, 'settings'> &
  Pick<Control['cluster'], 'genesis' | 'roster'> & { readonly starts: FoundStarts };

/** @throws WAL_CORRUPT */
export function storedReleases(opening: Opening, meta: Metadata): Releases {
  return {
    own: { generation: ownGeneration, holdGeneration: opening.settings.holdGeneration },

    clusterLevel: decodeNumber(meta.get(metaKeys.clusterLevel)),
    hasLedger: false,
    inheritedEndpoint: inheritedEndpointOf(opening, meta),
    startKeys: opening.starts.keys,
  };
}

/** What a start must store of them. */
export function releasesMetadata({ inheritedEndpoint }: Releases): [string, Uint8Array][] {
  if (inheritedEndpoint === undefined) return [];
  return [[metaKeys.inheritedEndpoint, utf8Bytes(inheritedEndpoint)]];
}

/** Generation 1 commits no moves. To make up for one would end the way back by the mere upgrade. */
function inheritedEndpointOf(
  { settings, genesis, roster, starts }: Opening,
  meta: Metadata,
): Endpoint | undefined {
  if (roster.version > 0 || !genesis.isComplete || !meta.has(metaKeys.incarnation))
    return undefined;
  // A lone node hears no level.
  const isUpgrade =
    roster.members.length > 1
      ? !meta.has(metaKeys.clusterLevel)
      : starts.own === undefined || starts.changes.length > 0;
  const endpoint = settings.advertise ?? settings.members?.get(settings.nodeId);
  if (isUpgrade && endpoint !== memberNamed(roster, settings.nodeId)?.endpoint) return endpoint;
  const stored = meta.get(metaKeys.inheritedEndpoint);
  return stored && decodeMetadata('an endpoint', () => utf8Text(stored));
}

/** This node's part of a genesis message. */
export function toldRelease({
  peers: {
    releases: { own, clusterLevel, hasLedger },
  },
}: Control): Pick<GenesisItem, 'level' | 'clusterLevel' | 'holdGeneration' | 'hasLedger'> {
  return {
    level: levelOf(ownGeneration),
    clusterLevel,
    holdGeneration: own.holdGeneration < ownGeneration ? own.holdGeneration : undefined,
    hasLedger: hasLedger || undefined,
  };
}

/** Takes what a member says about itself and the others. */
export function hearRelease(
  control: Control,
  peer: Peer,
  item: GenesisItem,
  rosterVersion: number,
): void {
  const { releases } = control.peers;
  const generation = generationOf(item);
  const { holdGeneration = generation, mapVersion = 0 } = item;
  noteVersions(peer, { generation, holdGeneration, rosterVersion, mapVersion });
  releases.hasLedger ||= item.hasLedger === true;
  reviewLevel(control.replicas, Math.max(releases.clusterLevel, item.clusterLevel ?? 0));
}

function generationOf({ roster, mapVersion, level = 0 }: GenesisItem): number {
  if (roster === undefined) return 1;
  return mapVersion === undefined ? features.roster.generation : generationWithoutLevel + level;
}
