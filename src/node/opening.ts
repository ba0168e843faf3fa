// Opens a node. It reads the store, and if the store is empty, accepts the listed members or finds
// a cluster. It opens the partitions, applies the entries that were already committed, and then
// connects to its peers.
//
// `Layers` is the whole internal state of a node. Its `Presence` is its transport and discovery,
// which a joining node needs before the layers can be built.

import { notesOf } from '../base/error-notes.ts';
import { invalidOption, isKommanderError } from '../base/errors.ts';
import type { Discovery } from '../ports/discovery.ts';
import type { WalEvents } from '../ports/wal.ts';
import { syncTelemetryProviders } from './api/index.ts';
import { buildLayers, randomOf } from './build-layers.ts';
import { nodeCalls } from './calls.ts';
import { storeStops } from './closing.ts';
import {
  checkJoinOption,
  firstStateOf,
  handVotesOver,
  listenForFormerCluster,
} from './control/index.ts';
import type { Layers } from './layers.ts';
import { frameOverheadBytes, ownReplicaId } from './peers/index.ts';
import { attachLayers, enterCluster, newPresence } from './presence.ts';
import { restoreMachines } from './replays.ts';
import type { CoreTrace } from './replica/index.ts';
import {
  checkBuilds,
  closeStateDirectory,
  closeStores,
  markEdits,
  measureMemory,
  noteLaterVoters,
  noteLogIds,
  noteStoreTrouble,
  passPeersCode,
  removeLeftoverFolders,
  resumeDoubts,
  runStart,
  stopReplica,
} from './replica/index.ts';
import type { NodeOptions, NodeSettings, RaftNode } from './shared/index.ts';
import {
  checkFixedNodes,
  checkOptions,
  clusterIdOf,
  enterState,
  guardedTransport,
  guardedWal,
} from './shared/index.ts';
import { startTimer } from './ticker.ts';

export type { CoreTrace };

/** What the caller adds to a node while it opens. */
export interface OpeningHooks {
  /** Creates the public interface, which handles calls from client programs. */
  readonly publicNodeOf: (layers: Layers) => RaftNode;
  readonly trace?: CoreTrace | undefined;
  /** Is called before anything is restored, with the metadata of the log store. */
  readonly onBuilt?: (layers: Layers, meta: ReadonlyMap<string, Uint8Array>) => void;
}

/** @throws INVALID_OPTION */
export function checkedSettings(given: NodeOptions): NodeSettings {
  const settings = checkOptions(given);
  checkFrames(settings, given.transport.frameBytesMax);
  return settings;
}

/** Opens a node without services and backups. @param settings the checked form of `given` */
export async function openRaftLayers(
  given: NodeOptions,
  settings: NodeSettings,
  { publicNodeOf, trace, onBuilt }: OpeningHooks,
): Promise<Layers> {
  const options = {
    discovery: given.discovery ?? noDiscovery,
    wal: guardedWal(given.wal, settings.logger),
    transport: guardedTransport(given.transport, settings.logger),
  };
  const members = settings.members ?? checkFixedNodes(options.discovery);
  const openedResources = new Set<Closable>([options.discovery]);
  let builtLayers: Layers | undefined;
  // Damage that the log store reports before the replicas exist is kept until they do.
  const damages: Parameters<WalEvents['damaged']>[] = [];
  const keepAlive = settings.clock.keepAlive?.();
  try {
    const contents = await options.wal.open({
      damaged(partitionId, error) {
        if (builtLayers !== undefined) stopReplica(builtLayers.replicas, partitionId, error);
        else damages.push([partitionId, error]);
      },
      cut: (end) => settings.logger({ level: 'warn', name: 'log-end-cut', fields: { ...end } }),
    });
    openedResources.add(options.wal);
    closeStateDirectory(settings.storeHome);
    const presence = newPresence(settings, options);
    const { wal } = options;
    let firstState = firstStateOf(settings, members, contents);
    // `firstState` is the stored cluster, or a new one of the listed members. A node that must
    // first find its cluster gets the state with which it takes part in agreeing on one, which has
    // a `nonce`.
    if ('nonce' in firstState) {
      openedResources.add(options.transport);
      firstState = await enterCluster(presence, {
        wal,
        acceptor: firstState,
        random: randomOf(settings),
      });
    }
    const layers = await buildLayers(presence, wal, {
      first: firstState,
      contents,
      trace,
      keepAlive,
    });
    builtLayers = layers;
    noteLogIds(layers.replicas);
    settings.storeHome.onTrouble = (...given) => noteStoreTrouble(layers.replicas, ...given);
    openedResources.add({ close: () => closeStores(settings.storeHome) });
    onBuilt?.(layers, contents.meta);
    if (settings.voters !== undefined)
      layers.lifecycle.attach({ beforeClose: () => handVotesOver(layers.control) });
    // A replica that was suspected of having diverged stays so after a restart.
    resumeDoubts(layers.replicas, contents.meta);
    for (const damage of damages) stopReplica(layers.replicas, ...damage);
    // The start fails if a service's deployed code cannot work on its state, or if the disk fails
    // or is full while the states are restored.
    await runStart(layers.replicas, async () => {
      await noteLaterVoters(layers.replicas);
      await checkBuilds(layers.replicas);
      await restoreMachines(layers);
      await markEdits(layers.replicas);
      await removeLeftoverFolders(layers.replicas, contents.meta);
    });
    measureMemory(layers.replicas, true);
    openedResources.add(options.transport);
    const calls = nodeCalls(layers, publicNodeOf(layers));
    await attachLayers(presence, layers, { calls, endpoints: firstState.endpoints });
    await passPeersCode(layers.replicas);
    if (presence.newcomer === undefined) await listenForFormerCluster(layers.control);
    // Peers may have completed this node's admission while it was opening.
    if (layers.cluster.genesis.isComplete && layers.node.state === 'forming')
      enterState(layers.node, 'running');
    if (layers.node.state !== 'failed') startTimer(layers);
    syncTelemetryProviders(layers.api);
    // `newcomer` is set if the node has joined or formed its cluster during this start.
    if (presence.newcomer === undefined) checkJoinOption(layers.control);
    else reportJoined(layers);
    return layers;
  } catch (error) {
    if (builtLayers !== undefined && isKommanderError(error, 'APPLY_FAILED'))
      await storeStops(builtLayers);
    // Turns and frames in progress check the state and stop.
    if (builtLayers !== undefined) enterState(builtLayers.node, 'closed');
    if (isKommanderError(error, 'INVALID_OPTION') && notesOf(error).isAdapterReused) {
      // They may serve another node. The discovery is opened after the transport.
      openedResources.delete(options.discovery);
      if (error.details.option === 'transport') openedResources.delete(options.transport);
    }
    await closeAll([...openedResources]);
    keepAlive?.cancel();
    throw error;
  }
}

/** For a node that gets all endpoints from its options and the roster. */
const noDiscovery: Discovery = { open: async () => {}, close: async () => {} };

function reportJoined(layers: Layers): void {
  const fields = {
    clusterId: clusterIdOf(layers.cluster.genesis),
    replicaId: ownReplicaId(layers.peers),
  };
  layers.observe({ level: 'info', name: 'cluster-joined', fields });
}

interface Closable {
  close(): Promise<void>;
}

/** Closes what was opened. It ignores errors: the caller gets the one that ended the opening. */
async function closeAll(opened: readonly Closable[]): Promise<void> {
  await Promise.allSettled(opened.map(async (part) => part.close()));
}

/** Checks that an append fits into a frame. Otherwise it would be dropped on every attempt. */
function checkFrames(settings: NodeSettings, frameBytesMax: number | undefined): void {
  if (frameBytesMax === undefined) return;
  for (const option of ['entryBytesMax', 'appendBytesMax'] as const) {
    const neededBytes = settings[option] + frameOverheadBytes;
    if (neededBytes <= frameBytesMax) continue;
    throw invalidOption(
      option,
      `is ${settings[option]}, which needs a transport with a frameBytesMax of at least ${neededBytes}, but this one has ${frameBytesMax}; raise frameBytesMax on all nodes first`,
    );
  }
}
