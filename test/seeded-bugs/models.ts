// The seeded bugs that only a model of the simulator finds, which have a file for each topic.

import { backupBugs } from './backup-bugs.ts';
import type { SeededBug } from './bug.ts';
import { buildBugs } from './build-bugs.ts';
import { databaseBugs } from './database-bugs.ts';
import { messageBugs } from './message-bugs.ts';
import { modelBugs } from './model-bugs.ts';
import { namedLogBugs } from './named-log-bugs.ts';
import { recipeBugs } from './recipe-bugs.ts';
import { savedStateBugs } from './saved-state-bugs.ts';
import { skipBugs } from './skip-bugs.ts';
import { workflowBugs } from './workflow-bugs.ts';

export const bugsOfModels: readonly SeededBug[] = [
  ...modelBugs,
  ...recipeBugs,
  ...messageBugs,
  ...skipBugs,
  ...savedStateBugs,
  ...namedLogBugs,
  ...buildBugs,
  ...backupBugs,
  ...databaseBugs,
  ...workflowBugs,
];
