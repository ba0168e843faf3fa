// The search by heads against a plain comparison of strings.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../../base/random.ts';
import { insertItem, levelOf, positionOf, removeItems, splitLevel } from './level.ts';

test('a key is found behind the last low that is not after it, whatever they have in common', () => {
  const random = seededRandom(1);
  const letters = ['\0', 'a', 'b', '~', '\x7f', 'é', '\uffff', 'aaaaaaa'];
  const textOf = (beginning: string): string =>
    beginning + Array.from({ length: random.below(5) }, () => letters[random.below(8)]).join('');
  let level = levelOf([0], ['']);
  for (let step = 0; step < 5_000; step++) {
    const key = textOf(random.below(30) === 0 ? '' : 'beginning');
    const position = level.lows.slice(1).filter((low) => low <= key).length;
    assert.equal(positionOf(level, key), position, JSON.stringify([key, level.lows]));
    if (position === 0 || key !== level.lows[position])
      insertItem(level, position + 1, { item: step, low: key });
    if (random.below(3) === 0 && level.items.length > 1)
      removeItems(level, random.below(level.items.length), 1);
    if (level.items.length < 20) continue;
    const upper = splitLevel(level);
    if (random.below(2) === 0) level = upper;
  }
});
