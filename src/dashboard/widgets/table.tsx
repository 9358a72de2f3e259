import type { ComponentChildren, VNode } from 'preact';
import type { Paged } from '../loading.js';
import { Await } from './layout.js';

export interface Column<Row> {
  /** An empty title marks the column of a row's buttons. */
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  readonly isNumber?: boolean;
  /** True if narrow screens leave the column out. */
  readonly isOptional?: boolean;
}

interface TableProps<Row> {
  readonly columns: readonly (Column<Row> | false)[];
  /** Identifies a row across refreshes, so that an open dialog stays with its row. */
  readonly keyOf: (row: Row, index: number) => string | number;
  readonly empty: ComponentChildren;
}

function classOf<Row>({ title, isNumber, isOptional }: Column<Row>): string {
  return [isNumber && 'number', isOptional && 'optional', title === '' && 'actions']
    .filter(Boolean)
    .join(' ');
}

export function Table<Row>(props: TableProps<Row> & { readonly rows: readonly Row[] }): VNode {
  const columns = props.columns.filter(column => column !== false);
  if (props.rows.length === 0) return <div>{props.empty}</div>;
  return (
    <div class="scroll">
      <table>
        <thead>
          <tr>
            {columns.map(column => (
              <th key={column.title} scope="col" class={classOf(column)}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {props.rows.map((row, index) => (
            <tr key={props.keyOf(row, index)}>
              {columns.map(column => (
                <td key={column.title} class={classOf(column)}>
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

export function PagedTable<Row>({
  paged,
  ...table
}: TableProps<Row> & { readonly paged: Paged<Row> }): VNode {
  const { next, previous, number } = paged;
  return (
    <>
      <Await loaded={paged}>{({ items }) => <Table {...table} rows={items} />}</Await>
      {(next || previous) && (
        <footer class="row pager">
          <span class="muted">Page {number}</span>
          <button type="button" disabled={!previous} onClick={previous}>
            Previous
          </button>
          <button type="button" disabled={!next} onClick={next}>
            Next
          </button>
        </footer>
      )}
    </>
  );
}
