// Nodes of this version and of the last release form a cluster, elect each other, and change their
// members together, over real connections.
// Slow: it loads a release from the history of the repository.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type * as library from '../../src/index.ts';
import type * as rest from '../../src/transport/rest.ts';
import { journal } from '../support/journal.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { patient } from './upgrades/openings.ts';
import { checkOut, lastRelease } from './upgrades/releases.ts';

const nodeIds = ['new1', 'old1', 'new2', 'old2'];

for (const transport of ['sockets', 'REST']) {
  test(`each release replaces voters under the leader of each, and no write is lost: ${transport}`, async (t) => {
    const directory = temporaryDirectory(t);
    const released = join(checkOut(directory, lastRelease), '../../..');
    const ports = await freePorts(nodeIds.length);
    const members = Object.fromEntries(nodeIds.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
    const open = async (nodeId: string) => {
      const load = (file: string): Promise<unknown> =>
        import(pathToFileURL(join(nodeId.startsWith('old') ? released : root, 'src', file)).href);
      const { openNode } = (await load('index.ts')) as typeof library;
      const { restTransport } = (await load('transport/rest.ts')) as typeof rest;
      const machine = journal();
      const node = await openNode({
        nodeId,
        members,
        data: join(directory, nodeId),
        stateMachine: () => machine,
        logger() {},
        ...(transport === 'REST' && { transport: restTransport() }),
      });
      return { node, machine };
    };
    const opened = await Promise.all(nodeIds.map(open));
    const nodes = opened.map(({ node }) => node);
    try {
      await Promise.all(nodes.map((node) => node.waitForReady(patient)));
      const written: string[] = [];
      let [voter, learner] = ['new2', 'old2'];
      for (const leader of nodes.slice(0, 2)) {
        const takeLead = () => leader.transferLeadership(1, leader.nodeId).then(() => true);
        await until(() => takeLead().catch(() => false));
        for (const caller of nodes) {
          let isChanging = true;
          const writer = async (): Promise<void> => {
            while (isChanging) {
              const text = `${written.length}`;
              written.push(text);
              await leader.replicate(1, 'put', text, { retry: true, ...patient });
            }
          };
          const change = caller
            .setMembers({ [voter]: 'voter', [learner]: 'learner' }, { partitions: [1], ...patient })
            .finally(() => (isChanging = false));
          const [{ partitions }] = await Promise.all([change, writer(), writer()]);
          assert.deepEqual(partitions[0]?.learners, [learner]);
          [voter, learner] = [learner, voter];
        }
      }
      for (const { node, machine } of opened) {
        await node.read(1, patient);
        assert.deepEqual(machine.entries.map(({ text }) => text).sort(), written.sort());
      }
    } finally {
      await Promise.all(nodes.map((node) => node.close()));
    }
  });
}
