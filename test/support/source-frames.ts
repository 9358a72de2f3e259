import { existsSync, readFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { fileURLToPath } from 'node:url';

const BUILT_FRAME = /(file:\/\/\/(?:\w:)?[^\s:]+\/dist\/[^\s:]+\.js):(\d+):(\d+)/g;

const maps = new Map<string, SourceMap | undefined>();

function mapOf(script: string): SourceMap | undefined {
  const file = new URL(`${script}.map`);
  if (!maps.has(script))
    maps.set(script, existsSync(file) ? new SourceMap(JSON.parse(readFileSync(file, 'utf8'))) : undefined);
  return maps.get(script);
}

/**
 * Makes the stack traces in a node's log name source files. Nodes do not load their source maps, which would cost memory
 * and start-up time in each thread.
 */
export function withSourceFrames(log: string): string {
  return log.replace(BUILT_FRAME, (frame, script: string, line: string, column: string) => {
    const entry = mapOf(script)?.findEntry(Number(line) - 1, Number(column) - 1);
    if (entry === undefined || !('originalSource' in entry)) return frame;
    const source = fileURLToPath(new URL(entry.originalSource, script));
    return `${source}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  });
}
