// The accidents: how each is caused, what has to be said about it, and how it is repaired.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { statusOf } from '../server/support.ts';
import { testCertificates } from '../support/certificates.ts';
import { smallDisk, type Tracer, traceSyncs } from '../support/disk-faults.ts';
import { allReady } from '../support/ready.ts';
import { until } from '../support/until.ts';
import { Ballast } from './ballast.ts';
import {
  certify,
  dropPackets,
  faultyMemory,
  flagOf,
  joinAnew,
  kommander,
  replaceFile,
  restartInOrder,
  scratchPath,
  shiftedClock,
  startUnready,
  threeNodes,
} from './means.ts';
import type { Accident } from './play.ts';
import { explained } from './views.ts';

export const killedLeader: Accident = {
  cause: 'node-down',
  advice: /start it/,
  async arrange(t) {
    const { nodes, a } = await threeNodes(t);
    let leader: unknown;
    await until(async () => {
      leader = (await statusOf(a.url))?.partitions[1]?.leader;
      return Boolean(leader);
    });
    const victim = nodes.find(({ nodeId }) => nodeId === leader);
    assert.ok(victim);
    return { nodes, victim, strike: () => victim.end('SIGKILL'), repair: () => victim.restart() };
  },
};

const fullDisk: Accident = {
  cause: 'disk-full',
  advice: /free some space/,
  check: 'disk',
  async arrange(t) {
    const disk = smallDisk(t, 512);
    assert.ok(disk);
    const { nodes, c } = await threeNodes(t, {
      directoryOf: (nodeId) => (nodeId === 'c' ? join(disk.path, 'c') : undefined),
    });
    return { nodes, victim: c, strike: () => disk.fill(0), repair: () => disk.makeRoom() };
  },
};

const slowDisk: Accident = {
  cause: 'disk-slow',
  advice: /what else uses the disk/,
  check: 'sync',
  async arrange(t) {
    const { nodes, c } = await threeNodes(t);
    let tracer: Tracer | undefined;
    return {
      nodes,
      victim: c,
      async strike() {
        tracer = await traceSyncs(t, c.child.pid, { delayMs: 300 });
      },
      repair: () => tracer?.end(),
    };
  },
};

const clockOff: Accident = {
  cause: 'clock-off',
  advice: /Synchronise/,
  check: 'clock',
  async arrange(t) {
    const { nodes, c } = await threeNodes(t);
    const file = scratchPath(t, 'shift');
    replaceFile(file, '+0');
    await restartInOrder(c, { env: shiftedClock(file) });
    return {
      nodes,
      victim: c,
      strike: () => replaceFile(file, '+5m'),
      repair: () => replaceFile(file, '+0'),
    };
  },
};

const expiredCertificate: Accident = {
  cause: 'certificate-expired',
  advice: /Replace .*certificate/,
  check: 'certificate',
  async arrange(t) {
    const files = await testCertificates(t, ['a', 'b', 'c']);
    const { nodes, a, b, c } = await threeNodes(t, {
      flags: ['--security', 'mtls', '--tls-ca', files('a').caFile],
      flagsOf: (id) => [
        '--tls-certificate',
        files(id).certificateFile,
        '--tls-key',
        files(id).keyFile,
      ],
    });
    return {
      nodes,
      victim: c,
      async strike() {
        const endMs = Date.now() + 8_000;
        await certify(files, 'c', endMs);
        await until(() => Date.now() > endMs, 100);
        // Open connections outlive a certificate.
        await Promise.all([a, b].map((peer) => restartInOrder(peer)));
      },
      repair: () => certify(files, 'c', Date.now() + 90 * 86_400_000),
    };
  },
};

const lostQuorum: Accident = {
  cause: 'quorum-lost',
  advice: /kommander recover plan/,
  check: 'cluster',
  async arrange(t) {
    const { nodes, a, b, c } = await threeNodes(t);
    return {
      nodes,
      // One after the other: a write that only b and c had would be lost, as the plan warns.
      async strike(load) {
        await c.end('SIGKILL');
        await load.progress([a.url, b.url]);
        await load.verify([a.url]);
        await b.end('SIGKILL');
      },
      async repair() {
        await a.end('SIGTERM');
        const [plan, out] = [scratchPath(t, 'plan.json'), scratchPath(t, 'new')];
        const told = await kommander(
          'recover',
          'plan',
          flagOf(a, '--data'),
          '--members',
          flagOf(a, '--members'),
          '--out',
          plan,
        );
        const [id = ''] = /\b[\da-f]{12}\b/.exec(told) ?? [];
        await kommander('recover', 'apply', plan, '--out', out, '--confirm', id);
        for (const node of nodes)
          node.restart({
            flags: node.flags.with(node.flags.indexOf('--data') + 1, join(out, node.nodeId)),
          });
        await allReady(nodes);
        await kommander('recover', 'verify', plan, '--url', nodes.map(({ url }) => url).join());
      },
    };
  },
};

const wrongSecret: Accident = {
  cause: 'wrong-secret',
  advice: /same secret/,
  check: 'peers',
  async arrange(t) {
    const file = scratchPath(t, 'secret');
    const secret = '0123456789abcdef'.repeat(4);
    for (const nodeId of 'abc') replaceFile(file + nodeId, secret);
    const { nodes, c } = await threeNodes(t, {
      flagsOf: (nodeId) => ['--security', 'shared-secret', '--secret-file', file + nodeId],
    });
    return {
      nodes,
      victim: c,
      async strike() {
        await c.end('SIGTERM');
        replaceFile(`${file}c`, secret.replace('0', 'f'));
        await startUnready(c);
      },
      repair: () => replaceFile(`${file}c`, secret),
    };
  },
};

const removedNode: Accident = {
  cause: 'node-removed',
  advice: /empty directory.*--listen.*--join/,
  check: 'cluster',
  async arrange(t) {
    const { nodes, a, c } = await threeNodes(t);
    return {
      nodes,
      victim: c,
      async strike() {
        await c.end('SIGTERM');
        await kommander('members', 'remove', 'c', '--url', a.url);
        c.restart();
        await until(() => c.hasEnded, 100);
      },
      repair: () => joinAnew(c, a),
    };
  },
};

const emptiedDisk: Accident = {
  cause: 'directory-emptied',
  advice: /`kommander members readmit c`/,
  check: 'node',
  async arrange(t) {
    const { nodes, a, c } = await threeNodes(t);
    return {
      nodes,
      victim: c,
      async strike() {
        await c.end('SIGKILL');
        c.emptyDisk();
        await startUnready(c);
      },
      repair: () => kommander('members', 'readmit', 'c', '--url', a.url),
    };
  },
};

const cutNetwork: Accident = {
  cause: 'node-unreachable',
  advice: /firewall/,
  check: 'peers',
  async arrange(t) {
    const { nodes, a, b, c } = await threeNodes(t);
    const gid = 65_534;
    await restartInOrder(c, { gid });
    let mend = (): void => {};
    t.after(() => mend());
    return {
      nodes,
      victim: c,
      strike() {
        mend = dropPackets(c, gid, [a, b]);
      },
      repair: () => mend(),
    };
  },
};

const fullMemory: Accident = {
  cause: 'memory-full',
  advice: /delete data/,
  check: 'memory',
  stopsWrites: true,
  async arrange(t) {
    const { nodes, a, c } = await threeNodes(t, {
      flagsOf: (nodeId) => (nodeId === 'c' ? ['--memory-bytes-max', `${320 * 1_048_576}`] : []),
    });
    let ballast: Ballast | undefined;
    t.after(() => ballast?.stop());
    return {
      nodes,
      victim: c,
      strike() {
        ballast = new Ballast(a.url);
        return ballast.refused();
      },
      repair: () => ballast?.remove(),
    };
  },
};

const differingReplicas: Accident = {
  cause: 'replicas-differ',
  advice: /`kommander rebuild \d --node c --from [ab]`/,
  check: 'node',
  async arrange(t) {
    const { nodes, a, c } = await threeNodes(t);
    await restartInOrder(c, { env: faultyMemory('price') });
    return {
      nodes,
      victim: c,
      // Nobody asks for a comparison: the nodes have to notice by themselves.
      strike: () => kommander('put', 'price', '40', '--url', a.url),
      async repair() {
        assert.equal(await kommander('get', 'price', '--url', c.url), '50');
        const steps = (await explained(a.url)).map(({ nextStep }) => nextStep).join();
        const [, line = ''] = /`kommander (rebuild .*?)`/.exec(steps) ?? [];
        await kommander(...line.split(' '), '--confirm', 'c', '--url', a.url);
        assert.equal(await kommander('get', 'price', '--url', c.url), '40');
        await kommander('verify', '--url', a.url);
      },
    };
  },
};

export const accidents: Readonly<Record<string, Accident>> = {
  'killed-leader': killedLeader,
  'full-disk': fullDisk,
  'slow-disk': slowDisk,
  'clock-off': clockOff,
  'expired-certificate': expiredCertificate,
  'lost-quorum': lostQuorum,
  'wrong-secret': wrongSecret,
  'removed-node': removedNode,
  'emptied-disk': emptiedDisk,
  'cut-network': cutNetwork,
  'memory-full': fullMemory,
  'replicas-differ': differingReplicas,
};
