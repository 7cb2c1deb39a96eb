/** Form that posts one line of text, or a fixed `value`, and shows a refusal. */
import { type SubmitEvent, useState } from 'react';
import { post } from './api.js';

interface Props {
  path: string;
  button: string;
  /** Name of the text field. Without it, the form is only a button. */
  label?: string;
  value?: string;
  onDone?: () => void;
}

export function Form({ path, button, label, value, onDone }: Props) {
  const [draft, setDraft] = useState('');
  const [problem, setProblem] = useState<string>();

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    setDraft('');
    const { error, warning } = await post(path, value ?? draft);
    if (error) setDraft((newer) => newer || draft);
    setProblem(error ?? warning);
    onDone?.();
  }

  return (
    <form onSubmit={submit}>
      {label && (
        <input aria-label={label} placeholder={label} value={draft} onChange={(e) => setDraft(e.target.value)} required />
      )}
      <button>{button}</button>
      {problem && <p role="alert">{problem}</p>}
    </form>
  );
}
