import type { Command } from 'commander';
import { askAdmin, withQuery } from '../api/io/client.js';
import { ShoalError } from '../base/errors.js';
import type { Page } from '../clients/clients.js';
import { clean } from '../control/finding.js';
import { wholeNumber } from './arguments.js';
import { type AskingOptions, asking, type ConfigReader, portOf, print } from './asking.js';
import { complain } from './report.js';

/** Holds the options and requests that the commands for clients and messages share. */

export type TenantOptions = AskingOptions & { readonly tenant?: string; readonly json?: true };
export type PageOptions = TenantOptions & { readonly limit?: number; readonly cursor?: string };
type Query = Parameters<typeof withQuery>[1];

const LIMIT_DEFAULT = 100;
/** A longer list is fetched in pages of this size, so that no answer keeps the node's main thread busy. */
const PAGE_ITEMS = 500;

/** Sends the requests of a family of commands to /api/v1. */
export class TenantRequests {
  private readonly reader: ConfigReader;
  private readonly help: string;
  private readonly remedy: string;

  /** `help` follows the help of each command, and `remedy` each refusal. */
  constructor(reader: ConfigReader, help: string, remedy: string) {
    this.reader = reader;
    this.help = help;
    this.remedy = remedy;
  }

  command(parent: Command, usage: string, description: string): Command {
    return asking(parent.command(usage).description(description), this.reader)
      .option('--tenant <name>', 'the tenant, if there are several')
      .option('--json', 'as JSON')
      .addHelpText('after', this.help);
  }

  listCommand(parent: Command, usage: string, description: string): Command {
    return this.command(parent, usage, description)
      .option('--limit <number>', `how many to list (default: ${LIMIT_DEFAULT})`, wholeNumber)
      .option('--cursor <cursor>', 'continue an earlier list');
  }

  async ask<T>(
    options: TenantOptions,
    request: `${'GET' | 'POST' | 'DELETE'} /${string}`,
    query: Query = {},
    body?: object,
  ): Promise<T> {
    const [method, path] = request.split(' ') as ['GET' | 'POST' | 'DELETE', string];
    const target = withQuery(`/api/v1${path}`, { ...query, tenant: options.tenant });
    try {
      return await askAdmin<T>(portOf(options, this.reader), method, target, body);
    } catch (error) {
      if (!(error instanceof ShoalError) || error.code !== 'SHOAL_ADMIN_REFUSED') throw error;
      throw new ShoalError(error.code, clean(error.message), { remedy: this.remedy });
    }
  }

  /** Follows the cursors of a list until it has `--limit` items or ends. */
  async list<Item>(options: PageOptions, path: `/${string}`, query: Query): Promise<Page<Item>> {
    const { limit = LIMIT_DEFAULT } = options;
    const items: Item[] = [];
    const missing = new Set<string>();
    let { cursor } = options;
    do {
      const paging = { cursor, limit: Math.min(limit - items.length, PAGE_ITEMS) };
      const page: Page<Item> = await this.ask(options, `GET ${path}`, { ...query, ...paging });
      items.push(...page.items);
      for (const node of page.missing) missing.add(node);
      cursor = page.cursor;
    } while (cursor !== undefined && items.length < limit);
    return { items, cursor, missing: [...missing] };
  }
}

/** Prints a result as JSON or for people. Notes on what it lacks go to standard error. */
export function printResult<T extends object>(
  { json }: TenantOptions,
  result: T & Partial<Pick<Page<unknown>, 'cursor' | 'missing'>>,
  textOf: (result: T) => string,
): void {
  print(json ? JSON.stringify(result) : textOf(result));
  const { cursor, missing = [] } = result;
  if (missing.length > 0)
    complain(
      `no answer from ${clean(missing.join(', '))}: the clients that are connected there are left out`,
    );
  if (cursor !== undefined && !json)
    complain(`there is more: raise --limit, or continue with --cursor ${cursor}`);
}
