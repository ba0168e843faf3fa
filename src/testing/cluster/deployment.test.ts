// `checkDeployment` passes a sound new version, and names the usual mistakes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../services/machine.ts';
import { checkDeployment, type DeploymentCheck } from './deployment.ts';

const initial = () => ({ total: 0 });
const adding = (step: number) => ({ add: (state: { total: number }) => (state.total += step) });
const v1 = defineMachine({ initial, commands: adding(1) });

function check(to: object, more: Partial<DeploymentCheck<typeof v1, typeof v1>> = {}) {
  return checkDeployment({
    from: v1,
    to: to as typeof v1,
    load: (node, machine) => node.service(machine).add(),
    ...more,
  });
}

test('a new version passes, with its way back, and its new command is refused only until the switch (slow)', async () => {
  const commands = { ...adding(1), total: ({ total }: { total: number }) => total };
  const v2 = defineMachine({ version: 2, previous: v1, initial, commands });
  const counts = { added: 0, early: 0, late: 0, total: 0 };
  await checkDeployment({
    from: v1,
    to: v2,
    async load(node, machine) {
      await node.service(machine).add();
      counts.added += 1;
      if (machine !== v2) return;
      counts.early += 1;
      await node.service(v2).total();
      counts.early -= 1;
      counts.late += 1;
    },
    async after(node) {
      counts.total = await node.service(v2).total();
    },
  });
  assert.equal(counts.total, counts.added);
  assert.ok(counts.early > 0 && counts.late > 0);
});

test('a command that was changed without a new version is found (slow)', async () => {
  await assert.rejects(check(defineMachine({ initial, commands: adding(2) })), {
    message: /in the deployment with holdVersions, at node a: the replicas differ at \$\.total/,
  });
});

test('a missing previous and a migration that throws are found (slow)', async () => {
  const second = { version: 2, initial, commands: adding(2) };
  await assert.rejects(check(defineMachine(second)), { message: /on node a, .*as `previous`/ });
  const broken = defineMachine({ ...second, previous: v1, migrate: () => assert.fail('no way') });
  await assert.rejects(check(broken, { cluster: { nodes: 1 } }), {
    message: /at the switch: the migration .* has failed in a dry run on "a": no way/,
  });
  await assert.rejects(check({}), { code: 'INVALID_OPTION' });
});
