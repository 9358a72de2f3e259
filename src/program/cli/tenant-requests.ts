import type { Command, CommandOptions } from 'commander';
import type { InputOf, ItemOf, ListName, Pages, ResultOf, RouteName } from '../../admin/api/calls.js';
import { call, callPages } from '../../admin/api/io/client.js';
import { clean } from '../../admin/control/finding.js';
import { ShoalError } from '../../common/base/errors.js';
import { wholeNumber } from './arguments.js';
import { type NodeRequestOptions, portOf, printReport, withNodeOptions } from './node-requests.js';
import { complain, isRefusal } from './report.js';

/** Holds the options and requests that the commands for clients and messages share. */

export type TenantOptions = NodeRequestOptions;
export type PageOptions = TenantOptions & { readonly limit?: number; readonly cursor?: string };

export const LIMIT_DEFAULT = 100;

/** Sends the requests of a family of commands to /api/v1. */
export class TenantRequests {
  private readonly help: string;
  private readonly remedy: string;

  /** `help` follows the help of each command, and `remedy` each refusal. */
  constructor(help: string, remedy: string) {
    this.help = help;
    this.remedy = remedy;
  }

  command(parent: Command, usage: string, description: string, options?: CommandOptions): Command {
    return withNodeOptions(parent.command(usage, options).description(description))
      .option('--tenant <name>', 'the tenant, if there are several')
      .option('--json', 'as JSON')
      .addHelpText('after', this.help);
  }

  listCommand(parent: Command, usage: string, description: string): Command {
    return this.command(parent, usage, description)
      .option('--limit <number>', `how many to list (default: ${LIMIT_DEFAULT})`, wholeNumber)
      .option('--cursor <cursor>', 'continue an earlier list');
  }

  /** `waitMs` is the time for which the route itself may wait. */
  request<Name extends RouteName>(
    options: TenantOptions,
    name: Name,
    input: InputOf<Name>,
    waitMs = 0,
  ): Promise<ResultOf<Name>> {
    return call({ ...portOf(options), waitMs }, name, Object.assign({ tenant: options.tenant }, input)).catch(
      this.addRemedy,
    );
  }

  /** Adds a group of commands with this help. */
  group(parent: Command, name: string, description: string): Command {
    return parent.command(name).description(description).addHelpText('after', this.help);
  }

  list<Name extends ListName>(
    options: PageOptions,
    name: Name,
    input: InputOf<Name>,
  ): Promise<Pages<ItemOf<Name>>> {
    const { tenant, cursor, limit = LIMIT_DEFAULT } = options;
    return callPages(portOf(options), name, { ...input, tenant, cursor, limit }).catch(this.addRemedy);
  }

  readonly addRemedy = (error: unknown): never => {
    if (!isRefusal(error)) throw error;
    throw new ShoalError(error.code, clean(error.message), { remedy: this.remedy });
  };
}

/** Prints a result as JSON or for people. Notes on what it lacks go to standard error. */
export function printResult<T extends object>(
  options: TenantOptions,
  result: T & Partial<Pick<Pages<unknown>, 'cursor' | 'missing'>>,
  textOf: (result: T) => string,
): void {
  printReport(options, result, textOf);
  const { cursor, missing = [] } = result;
  if (missing.length > 0)
    complain(
      `no answer from ${clean(missing.join(', '))}: the clients that are connected there are left out`,
    );
  if (cursor !== undefined && !options.json)
    complain(`there is more: raise --limit, or continue with --cursor ${cursor}`);
}
