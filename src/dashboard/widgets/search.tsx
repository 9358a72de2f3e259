import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { goTo } from '../location.js';
import { Form, Input, Select } from './forms.js';
import { Name, Notice } from './layout.js';

/** The conditions of a search by their query parameters. */
export type Conditions = Readonly<Record<string, { readonly label: string; readonly example: string }>>;

interface SearchProps {
  readonly page: string;
  readonly action?: string;
  readonly conditions: Conditions;
  readonly by: string;
  readonly text: string;
  readonly isRequired?: boolean;
  readonly onSearch: () => void;
  readonly children?: ComponentChildren;
  readonly buttons?: ComponentChildren;
}

/** Renders a form that puts a condition and a text into the address, as `by` and `text`. */
export function SearchForm(props: SearchProps): VNode {
  const { page, action = 'Search', conditions, by, text, isRequired = false } = props;
  const [chosen, choose] = useState(by);
  const options = Object.entries(conditions).map(([name, { label }]) => [name, label] as const);
  const search = (values: object) => {
    goTo(page, { ...values });
    props.onSearch();
  };
  return (
    <>
      <Form action={action} onSubmit={search} buttons={props.buttons}>
        <Select label="Condition" name="by" value={by} options={options} onChange={choose} />
        <Input
          label="Text"
          name="text"
          blanks="ask"
          value={text}
          placeholder={conditions[chosen]?.example ?? ''}
          required={isRequired}
        />
        {props.children}
      </Form>
      {!Object.hasOwn(conditions, by) && (
        <Notice tone="bad">
          The address has the unknown condition <Name text={by} />, which is ignored. Choose one from the
          list.
        </Notice>
      )}
    </>
  );
}

/** Returns the query of a search, which is empty unless it has a known condition and a text. */
export function queryOf<Known extends Conditions>(
  conditions: Known,
  by: string,
  text: string,
): { readonly [Name in keyof Known]?: string } {
  return text !== '' && Object.hasOwn(conditions, by) ? ({ [by]: text } as Record<keyof Known, string>) : {};
}
