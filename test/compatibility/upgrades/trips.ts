// The workflows whose runs the archives of release 0.5.0 hold. They use what version 2 of the
// workflows' service has brought, and call the banks of `postings.ts`. The archives are replayed
// with this code: do not change it.

import { defineWorkflow, type Flow, type StepContext } from '../../../src/workflows/index.ts';
import { applicationOf, type Outside } from './postings.ts';

type Fate = 'waits' | 'gives up' | 'fails' | 'refunds' | 'times out';
interface Leg {
  readonly run: string;
  readonly name: string;
}

export function tripsOf(outside: Outside) {
  const { banks, machines } = applicationOf(outside);
  const stepIn = (flow: Flow, name: string, options: object = {}, run = flow.id) =>
    flow.step(name, (context) => outside(run, name, context), options);

  /** Begins again after each signal, and sleeps first if that was a number. */
  const poller = defineWorkflow('poller', async (flow, seen: unknown[]): Promise<unknown[]> => {
    await flow.step('poll', (context) => outside(flow.id, `poll ${seen.length}`, context));
    const note = { account: flow.id, id: `turn ${seen.length}` };
    await flow.call('note', banks.memory.commands.post, note);
    flow.publish({ turn: seen.length, since: new Date(0) });
    const tick = await flow.waitFor('tick');
    if (typeof tick === 'number') await flow.sleep('pause', tick);
    return tick === 'end' ? seen : flow.continueAsNew([...seen, tick]);
  });

  /** Its history has waits that have lost their race. */
  const cart = defineWorkflow('cart', async (flow) => {
    const items: string[] = [];
    for (let turn = 0; ; turn += 1) {
      const item = await Promise.race([
        flow.waitFor<string>(`add ${turn}`, { signal: 'add' }),
        flow.waitFor(`checkout ${turn}`, { signal: 'checkout' }).then(() => undefined),
        flow.sleep(`idle ${turn}`, '9d12h'),
      ]);
      if (item === undefined) return items;
      await stepIn(flow, `reserve ${item}`);
      flow.publish(items.push(item));
    }
  });

  const album = defineWorkflow('album', (flow, photos: string[]) =>
    flow.map(photos, (photo) => stepIn(flow, photo), { concurrency: 3 }),
  );

  /** Its steps go by the id of its parent. */
  const leg = defineWorkflow('leg', async (flow, { run, name }: Leg) => {
    const { post, undo: refund } = banks.sqlite.commands;
    await flow.call('pay', post, { account: run, id: name }, { undo: refund });
    const undo = (result: unknown, context: StepContext): unknown =>
      outside(run, `undo ${name}`, context, result);
    return stepIn(flow, name, { undo }, run);
  });

  const trip = defineWorkflow('trip', async (flow, fate: Fate) => {
    const legs = [];
    for (const name of ['flight', 'hotel'])
      legs.push(await flow.child(name, leg, { run: flow.id, name }, { undo: true }));
    await stepIn(flow, 'mail');
    if (fate === 'waits') await flow.waitFor('confirmed');
    if (fate === 'gives up') throw new Error('sold out');
    if (fate === 'times out') await stepIn(flow, 'hang', { attempts: 1, timeout: 200, undo() {} });
    try {
      if (fate !== 'waits') await stepIn(flow, 'flaky', { attempts: 1 });
    } catch (error) {
      if (fate === 'refunds') await stepIn(flow, 'refund');
      throw error;
    }
    return legs;
  });

  const { archive: _, ...used } = machines;
  return { banks, machines: used, workflows: [poller, cart, album, leg, trip] };
}
