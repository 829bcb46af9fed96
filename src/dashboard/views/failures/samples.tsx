/** The different messages of an error group. Nothing if its errors all have the same message. */
export const Samples = ({ samples }: { readonly samples: readonly string[] }) =>
  samples.length < 2 ? null : (
    <div class="error-samples">
      <p>The group has different messages, such as:</p>
      <ul aria-label="Messages">
        {samples.map((text) => (
          <li key={text} class="error">
            {text}
          </li>
        ))}
      </ul>
    </div>
  );
