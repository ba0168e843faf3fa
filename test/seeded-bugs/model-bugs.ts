// The seeded bugs that the models of the simulator find: each breaks one promise of a feature.

import type { SeededBug } from './bug.ts';

export const modelBugs: readonly SeededBug[] = [
  // Sessions
  // Tickets
  // Reads
  // Change feed
  // Recipes
];
