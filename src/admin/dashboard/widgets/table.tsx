import type { ComponentChildren, VNode } from 'preact';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { Loaded, Paged } from '../loading.js';
import { DEFAULT_TENANT, useSession } from '../session.js';
import { count } from '../values/format.js';
import { Await, Name, ReadAt } from './layout.js';

export interface Column<Row> {
  /** An empty title marks the column of a row's buttons. */
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  readonly isNumber?: boolean;
  /** True if the column is left out where space is short, because a linked page has it too. */
  readonly isOptional?: boolean;
  /** If this is given, the column appears only while a row needs it. */
  readonly isNeededBy?: (row: Row) => boolean;
}

interface TableProps<Row> {
  readonly columns: readonly (Column<Row> | false)[];
  /** Identifies a row across refreshes, so that an open dialog stays with its row. */
  readonly keyOf: (row: Row, index: number) => string | number;
  readonly empty: ComponentChildren;
}

/** This many columns fit side by side on a phone. */
const NARROW_COLUMNS_MAX = 2;

function classOf<Row>({ title, isNumber, isOptional }: Column<Row>): string {
  return [isNumber && 'number', isOptional && 'optional', title === '' && 'actions']
    .filter(Boolean)
    .join(' ');
}

/** Renders rows. Where space is short, each row becomes a block with the columns' titles as labels. */
export function Table<Row>(props: TableProps<Row> & { readonly rows: readonly Row[] }): VNode {
  const columns = props.columns
    .filter(column => column !== false)
    .filter(({ isNeededBy }) => isNeededBy === undefined || props.rows.some(isNeededBy));
  if (props.rows.length === 0) return <div>{props.empty}</div>;
  return (
    <div class={columns.length > NARROW_COLUMNS_MAX ? 'table wide' : 'table'}>
      <table>
        <thead>
          <tr>
            {columns.map(column => (
              <th key={column.title} scope="col" class={classOf(column)}>
                {column.title || <span class="unseen">Actions</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {props.rows.map((row, index) => (
            <tr key={props.keyOf(row, index)}>
              {columns.map(column => (
                <td key={column.title} class={classOf(column)} data-title={column.title}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

type ListProps<Row> = TableProps<Row> & { readonly notice?: ComponentChildren };

export function LoadedTable<Row>(
  props: ListProps<Row> & { readonly loaded: Loaded<{ readonly items: readonly Row[] }> },
): VNode {
  return <Await {...props}>{({ items }) => <Table {...props} rows={items} />}</Await>;
}

export function PagedTable<Row>({ paged, ...table }: ListProps<Row> & { readonly paged: Paged<Row> }): VNode {
  const { next, previous, skipped, data } = paged;
  const end = skipped + (data?.items.length ?? 0);
  return (
    <>
      <LoadedTable {...table} loaded={paged} />
      <footer class="row pager">
        <ReadAt loaded={paged} />
        {(next || previous) && (
          <>
            <span class="muted">
              {end > skipped && `${count(skipped + 1)} to ${count(end)}${next ? '' : ` of ${count(end)}`}`}
            </span>
            {/* A disabled button would lose the keyboard's focus while the next page loads. */}
            <button type="button" aria-disabled={!previous} onClick={previous}>
              Previous
            </button>
            <button type="button" aria-disabled={!next} onClick={next}>
              Next
            </button>
          </>
        )}
      </footer>
    </>
  );
}

/** Returns the column that names each row's tenant, or false if the page shows only one tenant. */
export function useTenantColumn(): Column<{ readonly tenant?: string | undefined }> | false {
  return (
    useSession().tenant === undefined && {
      title: 'Tenant',
      isNeededBy: ({ tenant = DEFAULT_TENANT }) => tenant !== DEFAULT_TENANT,
      cell: ({ tenant }) =>
        tenant !== undefined && (tenant === ALL_TENANTS ? 'All tenants' : <Name text={tenant} />),
    }
  );
}
