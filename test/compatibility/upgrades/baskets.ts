// The workflows of the archives of release 0.6.0 whose runs wait for signals. Their stored
// histories depend on the names and the order of the steps.

import { defineWorkflow } from '../../../src/workflows/index.ts';
import type { AnyService } from '../../frozen/project.ts';

/** @param onStep called with the run and the name of each step that runs */
export function basketsOf(shop: AnyService, onStep: (run: string, step: string) => void) {
  const basket = defineWorkflow('basket', async (flow, until: Date | undefined) => {
    const items: string[] = [];
    for (let turn = 0; ; turn += 1) {
      const got = await flow.waitForAny<{ add: string; checkout: undefined }>(
        `turn ${turn}`,
        ['add', 'checkout'],
        { timeout: until ?? '9d12h' },
      );
      if (got?.signal !== 'add') return [...items, got?.signal ?? 'timeout'];
      const sale = { shelf: 'baskets', id: `${flow.id} ${got.data}` };
      await flow.call(`sell ${turn}`, Reflect.get(shop.commands, 'sell') as never, sale as never);
      await flow.step(got.data, () => onStep(flow.id, got.data));
      items.push(got.data);
    }
  });

  /** A wait that has lost its race borrows `paid`. The run acts on it, or waits for it again. */
  const borrower = defineWorkflow('borrower', async (flow, acts: boolean) => {
    let borrowed: unknown;
    const borrow = (data: unknown): void => {
      borrowed = data;
    };
    await Promise.race([flow.waitFor('paid').then(borrow), flow.sleep('patience', 10)]);
    await flow.waitFor('go');
    const paid = acts ? borrowed : await flow.waitFor('paid again', { signal: 'paid' });
    await flow.waitFor('done');
    return paid;
  });

  return [basket, borrower];
}
