// A standalone build, which loads Kommander from its files instead of bundling it.

import type { NextConfig } from 'next';

export default {
  output: 'standalone',
  // Otherwise Next.js takes an enclosing project for the root, as it would in a clone of Kommander.
  outputFileTracingRoot: process.cwd(),
  serverExternalPackages: ['kommander'],
} satisfies NextConfig;
