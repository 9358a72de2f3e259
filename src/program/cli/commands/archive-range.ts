/** Turns the times that a command has been given into dates, by the clock of the node. */
import type { Command } from 'commander';
import { clean, list } from '../../../admin/control/finding.js';
import { ShoalError } from '../../../common/base/errors.js';
import { localText } from '../../../common/base/io/date-text.js';
import { quote } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { TimeRange } from '../../../integrations/archive/archive.js';
import { fixRange, type TypedTime } from '../../../integrations/archive/ranges.js';
import { tenantOf } from '../node-requests.js';
import { refused } from '../report.js';
import type { TenantReport } from '../tables/archive.js';
import type { TenantOptions, TenantRequests } from '../tenant-requests.js';

export interface TimeOptions {
  readonly from?: string;
  readonly to?: string;
}

export function withTimeOptions(command: Command): Command {
  return withQuotingAdvice(command)
    .option('--from <time>', 'only from this date or age on, such as 2027-01-03T22:00 or 12h')
    .option('--to <time>', 'only before this date or age');
}

/** A shell passes the second half of an unquoted date as an argument, which could be taken for a topic. */
export function withQuotingAdvice(command: Command): Command {
  return command.allowExcessArguments().hook('preAction', () => {
    const { from, to, before } = command.opts<TimeOptions & { before?: string }>();
    const day = [from, to, before].find(text => /^\d{4}-?\d\d-?\d\d$/.test(text ?? ''));
    const time = command.args.find(word => /^\d\d?:\d\d[\d:.,+Z-]*$/.test(word));
    if (day !== undefined && time !== undefined)
      throw refused(
        `the shell has separated the time ${time} from its date`,
        `Put both in quotes, as in "${day} ${time}", or join them, as in ${day}T${time}.`,
      );
    if (command.args.length > command.registeredArguments.length)
      command.error(`error: too many arguments for '${command.name()}'`);
  });
}

/** @throws ShoalError unless the text means exactly one time. */
export async function timeIn(option: string, text: string): Promise<TypedTime> {
  // A node would otherwise load the library too.
  const { parseTime } = await import('../../../integrations/archive/io/typed-times.js');
  try {
    return parseTime(text);
  } catch (cause) {
    const message = clean(`${option} cannot take ${quote(text)}: ${(cause as Error).message}`);
    throw new ShoalError('SHOAL_ADMIN_REFUSED', message, { cause, remedy: 'Correct the time.' });
  }
}

/** @throws ShoalError if the range is invalid or empty, or if the operator has forgotten to name the tenant. */
export async function rangeOf(
  requests: TenantRequests,
  options: TenantOptions & TimeOptions,
): Promise<TimeRange> {
  const from = options.from === undefined ? undefined : await timeIn('--from', options.from);
  const to = options.to === undefined ? undefined : await timeIn('--to', options.to);
  const { report, nowMs } = await presentOf(requests, options);
  const range = fixRange(from, to, { nowMs, nodes: report?.nodes ?? [] });
  if (range.fromMs < range.toMs) return range;
  const end = range.toMs < nowMs ? '--to' : `now, which is ${localText(nowMs)} on the node`;
  throw refused(
    `--from is not earlier than ${end}`,
    'Give the earlier time first, as in --from 12h --to 6h.',
  );
}

/** Returns the node's date, and the report of the command's tenant if that has an archive. */
export async function presentOf(
  requests: TenantRequests,
  options: TenantOptions,
): Promise<{ readonly nowMs: number; readonly report: TenantReport | undefined }> {
  const { items, nowMs } = await requests.request(options, 'GET /api/v1/archive', {});
  const tenant = (await tenantOf(options)) ?? DEFAULT_TENANT;
  const used = items
    .filter(({ filters, nodes }) => filters.length > 0 || nodes.some(({ files }) => files > 0))
    .map(one => one.tenant);
  if (used.length > 0 && !used.includes(tenant))
    throw refused(
      `the tenant ${tenant} records nothing`,
      clean(`Name one of the tenants that have an archive with --tenant: ${list(used)}.`),
    );
  return { nowMs, report: items.find(one => one.tenant === tenant) };
}
