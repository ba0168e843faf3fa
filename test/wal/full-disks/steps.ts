// The ways in which a node's disk gets full. Each step leaves the node so much room that what is
// live fits, and then expects writes to succeed. Nobody makes a checkpoint or frees space for that.

import { isKommanderError } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/random.ts';
import { until } from '../../support/until.ts';
import {
  checkpointBytes,
  counterNames,
  diskMib,
  expectWrite,
  type FilledNode,
  logOverheadBytes,
  mib,
  rowBytes,
} from './filled-node.ts';

type Step = (filled: FilledNode, random: Random) => Promise<void>;

const entryBytes = mib / 8;

export const steps = {
  /** The logs of two services reach the end of the disk before a checkpoint is due. */
  async writes(filled, random) {
    filled.disk.fill(logOverheadBytes + random.below(checkpointBytes));
    await expectCounting(filled, random, 3 * checkpointBytes);
  },

  /** The oldest files stay live, and the dead ones lie behind them. */
  async quietLog(filled, random) {
    const heldBytes = (24 + random.below(40)) * mib;
    using _hold = await holdLog(filled);
    for (let bytes = 0; bytes < heldBytes; bytes += entryBytes)
      await expectWrite('an entry of the quiet log', () => filled.append(entryBytes));
    filled.disk.fill(logOverheadBytes + random.below(checkpointBytes));
    await expectCounting(filled, random, heldBytes);
  },

  /** A log is held until the disk is full. Its reader then lets go, or is gone after a restart. */
  async heldLog(filled, random) {
    filled.disk.fill(logOverheadBytes + random.below(4 * checkpointBytes));
    const hold = await holdLog(filled);
    await until(async () => (await filled.append(entryBytes)) !== true, 0);
    if (random.below(2) === 0) hold.release();
    else await filled.restart();
    await expectCounting(filled, random, checkpointBytes);
  },

  /** A command has more rows than the disk has room for. Only its own service may have to wait. */
  async largeCommand(filled, random) {
    const roomBytes = await leaveRoomAfterRows(filled, random);
    await filled.send(rowCountOf(roomBytes + random.below(16 * mib)));
    await expectCounting(filled, random, checkpointBytes);
  },

  /** The rows fit into SQLite's write-ahead log, but not into the database besides. */
  async halfFittingCommand(filled, random) {
    const roomBytes = await leaveRoomAfterRows(filled, random);
    await filled.send(rowCountOf(roomBytes * (0.55 + random.below(40) / 100)));
    await expectCounting(filled, random, checkpointBytes);
  },

  /** The node is restarted while such a command waits for space. */
  async halfFittingRestart(filled, random) {
    const roomBytes = await leaveRoomAfterRows(filled, random);
    await filled.send(rowCountOf(roomBytes * (0.55 + random.below(10) / 100)));
    await filled.restart();
    await expectCounting(filled, random, checkpointBytes);
  },

  /** A command nearly fills the disk, and then throws. */
  async regrettedCommand(filled, random) {
    await leaveRoomAfterRows(filled, random);
    await filled.sendAndRegret();
    await expectCounting(filled, random, checkpointBytes);
  },

  /** The dry run of a migration, by a function or in SQL, writes more than the disk can take. */
  async dryRun(filled, random) {
    await leaveRoomAfterRows(filled, random);
    const count = rowCountOf(diskMib * mib);
    await filled.restart({ count, isFunction: random.below(3) > 0 });
    await until('the dry run has failed', () => filled.events.has('migration-failed'));
    await expectCounting(filled, random, checkpointBytes);
    await filled.restart();
  },

  /** Another program takes all space for a while, during which the node may be restarted. */
  async outside(filled, random) {
    filled.disk.fill(random.below(3) * random.below(4 * mib));
    for (const name of counterNames) await filled.add(name, entryBytes);
    if (random.below(2) === 0)
      await filled.restart().catch((error: unknown) => {
        if (!isKommanderError(error, 'DISK_FULL')) throw error;
      });
    filled.disk.makeRoom();
    filled.disk.fill(logOverheadBytes + random.below(checkpointBytes));
    if (!filled.isOpen) await filled.restart();
    await expectCounting(filled, random, checkpointBytes);
  },
} satisfies Record<string, Step>;

async function expectCounting(filled: FilledNode, random: Random, bytes: number): Promise<void> {
  for (let restBytes = bytes; restBytes > 0;) {
    const byteCount = 1 + random.below(entryBytes);
    for (const name of counterNames) await expectWrite(name, () => filled.add(name, byteCount));
    restBytes -= counterNames.length * byteCount;
  }
}

async function holdLog({ node }: FilledNode): Promise<ReturnType<FilledNode['node']['retain']>> {
  const { index } = await node.replicate(1, 'part', 'the first held entry', { timeoutMs: 30_000 });
  return node.retain(1, index, 'reader');
}

/**
 * Adds rows that are only in SQLite's write-ahead log, so that its next checkpoint needs space.
 * @returns the free space that is left
 */
async function leaveRoomAfterRows(filled: FilledNode, random: Random): Promise<number> {
  await expectWrite('the first rows', () => filled.send(200 + random.below(800)));
  const roomBytes = logOverheadBytes + (12 + random.below(24)) * mib;
  filled.disk.fill(roomBytes);
  return roomBytes;
}

function rowCountOf(bytes: number): number {
  return Math.ceil(bytes / rowBytes);
}
