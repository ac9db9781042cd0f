// Sends requests to the API. A session has two parts: a cookie that scripts cannot read, and a token that the browser stores for
// this page only.

const PAGE_TOKEN = "wharfie-page-token";

/** An error response. The status is 0 if there was no response. */
export class ApiError extends Error {
  constructor(status, message, hint) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

export async function request(path, { method = "GET", body, signal } = {}) {
  const headers = { "wharfie-page": localStorage.getItem(PAGE_TOKEN) ?? "" };
  if (body) headers["content-type"] = "application/json";
  let response;
  try {
    response = await fetch(path, { method, headers, signal, body: body && JSON.stringify(body), cache: "no-store" });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError(0, "the node is not responding");
  }
  if (response.ok) return response;
  const answer = await response.json().catch(() => ({}));
  if (response.status === 401) document.dispatchEvent(new Event("logged-out"));
  throw new ApiError(response.status, answer.message ?? `the node responded with status ${response.status}`, answer.hint);
}

export async function get(path, signal) {
  return (await request(path, { signal })).json();
}

export async function post(path, body = {}) {
  const response = await request(path, { method: "POST", body });
  return response.status === 204 ? null : response.json();
}

/** The chunks of a streaming response, as bytes. */
export async function* chunks(response) {
  const reader = response.body.getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** The values of a streaming response with one JSON value per line. */
export async function* values(path, signal) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of chunks(await request(path, { signal }))) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      if (line.trim()) yield JSON.parse(line);
    }
  }
}

/** The path of a stack, a service or an action. Names may contain any character. */
export function stackPath(stack, ...parts) {
  return ["/x/stacks", stack, ...parts].map((part, index) => (index === 0 ? part : encodeURIComponent(part))).join("/");
}

export async function logIn(token) {
  const answer = await post("/ui/session", { token });
  localStorage.setItem(PAGE_TOKEN, answer.page_token);
}

export async function logOut() {
  await request("/ui/session", { method: "DELETE" });
  localStorage.removeItem(PAGE_TOKEN);
}
