// A replica whose core meets a broken rule stops alone: with the evidence, with an answer for
// everybody who waits, and without the other partitions of the node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { impostorOf } from '../../../test/support/impostor.ts';
import { layersOf } from '../../../test/support/layers.ts';
import { nodeCluster, text } from '../../../test/support/node-cluster.ts';
import { errorCatalogue } from '../../base/error-catalogue.ts';
import { type ErrorCode, isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { type CommitResult, limitsIn, typeBytes, waited } from '../shared/index.ts';
import { failCallers } from './failure.ts';
import { forwardAll } from './proposals/forwarding.ts';
import { awaitApplied, dequeue, submitProposal } from './proposals/proposals.ts';
import { copiedPayload } from './proposals/write-buffer.ts';
import { partitionOf } from './replicas.ts';
import { Proposal } from './state/proposals.ts';

test('two leaders of one term stop the replica that sees both, and nothing else', async () => {
  await using cluster = nodeCluster({ partitions: 2 });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const node = cluster.node('a');
  const errors: unknown[] = [];
  node.on('replicationError', ({ partitionId, error }) => errors.push([partitionId, error]));
  await using impostor = await impostorOf(cluster, 'c');
  cluster.network.setLink('a', 'b', 'drop');
  const pending = cluster.driveFailure(node.replicate(1, 'put', text('waits')));
  impostor.claimLeadership('a');
  const answer = await pending;
  assert.ok(isKommanderError(answer, 'REPLICA_STOPPED'), String(answer));
  assert.equal(answer.mayHaveCommitted, true);
  assert.match(String(answer.cause), /a term has one leader/);
  const later = await cluster.driveFailure(node.replicate(1, 'put', text('refused')));
  assert.equal(later.code, 'REPLICA_STOPPED');
  assert.equal(errors.length, 1);
  assert.match(node.status().partitions[1]?.stopped ?? '', /partition 1 stopped/);
  cluster.network.heal();
  await cluster.drive(node.replicate(2, 'put', text('goes on')));
});

test('whatever stops a replica, only the writes that are still queued are denied', async () => {
  const { replicas } = (await layersOf()).host;
  const partition = partitionOf(replicas, 1);
  const write = () =>
    waited<CommitResult>(limitsIn(replicas), (wait) => {
      const payloads = [copiedPayload(typeBytes('put'), text('value'))];
      const origin = { kind: 'local', wait } as const;
      const proposal = new Proposal(payloads, { isBatch: false, mayForward: true, origin });
      submitProposal(replicas, partition, proposal);
    });
  for (const code of Object.keys(errorCatalogue) as ErrorCode[]) {
    const forwarded = write();
    forwardAll(replicas, partition, dequeue(partition), 'b');
    const appended = write();
    for (const proposal of dequeue(partition)) awaitApplied(partition, proposal, 5, 1);
    const queued = write();
    failCallers(replicas, partition, new UntypedKommanderError('stopped', { code }));
    await Promise.all([
      assert.rejects(forwarded, { code, mayHaveCommitted: true }),
      assert.rejects(appended, { code, mayHaveCommitted: true }),
      assert.rejects(queued, { code, mayHaveCommitted: false }),
    ]);
  }
});
