import { performance } from 'node:perf_hooks';
import type { Command } from 'commander';
import { openAuth } from '../../../broker/auth/io/open-auth.js';
import {
  assertSecureCluster,
  assertSecureRpc,
  readClusterKeys,
  readTls,
} from '../../../broker/config/cluster.js';
import {
  type Config,
  cutSecrets,
  overriddenDataDir,
  sectionsLeftOff,
  withoutSecrets,
} from '../../../broker/config/config.js';
import { contradictions } from '../../../broker/config/contradictions.js';
import { configMarkdown, configTable } from '../../../broker/config/keys.js';
import { authSettingsOf } from '../../../broker/config/listeners.js';
import { usableMemoryBytesOf } from '../../../broker/config/memory.js';
import { memoryWarnings } from '../../../broker/config/oversized-limits.js';
import { assertSecure } from '../../../broker/config/security.js';
import { yaml } from '../../../broker/config/yaml-syntax.js';
import { withUnit } from '../../../common/base/units.js';
import { createLog } from '../../node/process/log.js';
import { type ConfigOptions, configOf, print, unloadedFileHint, withConfig } from '../node-requests.js';
import { suggestionFor, withoutOptionValue } from '../suggestions.js';

export function addConfigCommands(program: Command): void {
  withConfig(program.command('check-config').description('check the configuration and print it as YAML'))
    .option('--units', 'print sizes and times as 2GiB and 30d; this is the default on a terminal')
    .addHelpText(
      'after',
      '\nPrints every key in effect, including defaults. If "start" would refuse it, says why and exits with 1.',
    )
    .configureOutput({ outputError: withSuggestion })
    .action(checkConfig);
  program
    .command('config-keys')
    .description('list every configuration key with its default and meaning')
    .option('--markdown', 'as a Markdown table')
    .action(configKeys);
}

/** Appends a "did you mean" hint to an error message of commander. */
export function withSuggestion(complaint: string, write: (text: string) => void): void {
  const meant = suggestionFor(complaint, process.argv.slice(2));
  const shown = withoutOptionValue(complaint);
  write(meant === undefined ? shown : `${shown.replace(/\.?\n$/, '')}; did you mean ${meant}?\n`);
}

export function warningsOf({ config: file, set }: ConfigOptions, config: Config): string[] {
  const hint = unloadedFileHint(file);
  return [
    ...(hint === undefined ? [] : [hint]),
    ...cutSecrets(file),
    ...overriddenDataDir({ file, env: process.env }, config),
    ...contradictions(config),
    ...memoryWarnings(config.limits, usableMemoryBytesOf(config.node.memoryBytesMax)),
    ...sectionsLeftOff({ file, set, env: process.env }, config),
  ];
}

async function checkConfig(options: ConfigOptions & { units?: true }): Promise<void> {
  const config = configOf(options);
  // Scripts read the numbers, so a pipe gets units only on request.
  const hasUnits = options.units ?? process.stdout.isTTY;
  process.stdout.write(yaml().stringify(withoutSecrets(config), hasUnits ? withUnit : null));
  for (const text of warningsOf(options, config)) process.stderr.write(`warning: ${text}\n`);
  assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  await readClusterKeys(config);
  await readTls(config, 'cluster');
  await readTls(config, 'rpc');
  const { checkListenerFiles } = await import('../../node/threads/listeners.js');
  await checkListenerFiles(config, text => process.stderr.write(`warning: ${text}\n`));
  for (const feature of (await import('../../../admin/ops/ops.js')).FEATURES) await feature.check?.(config);
  const clock = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };
  const log = createLog(config.log, 'main');
  await (await import('../../node/admin-port.js')).checkAdminFiles(config, log);
  const auth = await openAuth(authSettingsOf(config), { clock, log, random: { u32: () => 0 } });
  await auth.close();
}

function configKeys({ markdown }: { markdown?: true }): void {
  if (markdown) {
    print(configMarkdown());
    return;
  }
  const rows = configTable();
  const width = Math.max(...rows.map(({ key }) => key.length));
  for (const { key, default: initial, type, meaning, isLive } of rows) {
    print(`${key.padEnd(width)}  ${initial === '' ? '(none)' : initial}`);
    print(`${' '.repeat(width)}  ${meaning}; takes ${type}; ${isLive ? 'reloadable' : 'needs a restart'}`);
  }
}
