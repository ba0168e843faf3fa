// `npm start`: installs what the demo needs, builds, and runs the demo cluster. Arguments are those
// of `kommander demo`.

import process from 'node:process';
import { become, buildWithoutTools } from './bootstrap.mjs';

buildWithoutTools();
become(['dist/server/main.js', 'demo', ...process.argv.slice(2)]);
