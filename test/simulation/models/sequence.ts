// The model of the sequence. No number is given twice, a later call gets a higher number, and only
// unanswered calls leave gaps.

import type { Model } from './support/model.ts';
import { patience, recipeModel, type Worker } from './support/recipe-model.ts';

export const model: Model = recipeModel({ reserved: 'calls that got numbers' }, (run) => {
  const given = new Set<number>();
  let highest = 0;
  let askedCount = 0;

  async function step({ recipes, random }: Worker): Promise<void> {
    const count = 1 + random.below(3);
    const before = highest;
    askedCount += count;
    const first = await recipes.sequence('ids').reserve(count);
    run.count('reserved');
    for (let number = first; number < first + count; number++) {
      run.check(
        number > before && !given.has(number),
        'A sequence gives every number once, and higher ones to later calls',
        () => `${number} was given to a call that began after ${before}`,
      );
      given.add(number);
      highest = Math.max(highest, number);
    }
  }

  return {
    steps: [step, step],
    async finish([{ recipes }]) {
      const last = await recipes.sequence('ids').last(patience);
      run.check(
        last >= highest && last <= askedCount,
        'A sequence uses no more numbers than were asked for',
        () => `it is at ${last}; ${highest} was given, and ${askedCount} were asked for`,
      );
    },
  };
});
