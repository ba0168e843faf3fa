// Real nodes with the option `http`, in this process.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { must } from '../../src/base/assert.ts';
import { type KommanderNode, type NodeOptions, openNode } from '../../src/index.ts';
import { freePorts } from './ports.ts';

export const portTokens = { full: 'the-token-that-acts', readOnly: 'the-token-that-looks' };

export interface PortCluster extends AsyncDisposable {
  node(nodeId: string): KommanderNode;
  url(nodeId: string): string;
}

export async function portCluster(
  optionsByNode: Readonly<Record<string, Partial<NodeOptions>>>,
): Promise<PortCluster> {
  const directory = mkdtempSync(path.join(tmpdir(), 'kommander-port-'));
  const ids = Object.keys(optionsByNode);
  const ports = await freePorts(ids.length);
  const members = Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
  const tokens = [portTokens.full, `${portTokens.readOnly} read-only`];
  const nodes = await Promise.all(
    ids.map((nodeId) =>
      openNode({
        nodeId,
        members,
        data: path.join(directory, nodeId),
        logger: () => {},
        http: { listen: '127.0.0.1:0', tokens },
        ...optionsByNode[nodeId],
      }),
    ),
  );
  const node = (nodeId: string): KommanderNode => must(nodes[ids.indexOf(nodeId)], 'it is open');
  return {
    node,
    url: (nodeId) => must(node(nodeId).http?.url, 'it listens'),
    async [Symbol.asyncDispose]() {
      await Promise.all(nodes.map((each) => each.close()));
      rmSync(directory, { recursive: true });
    },
  };
}
