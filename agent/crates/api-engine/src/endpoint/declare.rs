//! The macros that turn a table of endpoints into an enum, its routes and its policies.

/// Declares a group of endpoints.
///
/// ```text
/// Logs { id } = GET "/containers/{id}/logs",
///     state: Lookup, node: ContainerHost(id), token: Allow, session: Read, peer: Allow;
/// ```
///
/// The first line has the variant, its path parameters, the method and the path. `{name}` matches one segment, and
/// `{*name}` matches one or more. The second line has the fields of [`Policy`](super::Policy).
macro_rules! endpoints {
    (
        $(#[doc = $doc:literal])+
        enum $group:ident {$(
            $(#[doc = $summary:literal])*
            $variant:ident $({ $($param:ident),+ })? = $method:ident $path:literal,
                state: $state:ident, node: $node:ident $(($id:ident))?,
                token: $token:ident, session: $session:ident, peer: $peer:ident;
        )+}
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $group {$(
            $(#[doc = $summary])*
            $variant $({ $($param: String),+ })?,
        )+}

        // Most endpoints do not need their parameters here.
        #[allow(unused_variables)]
        impl $group {
            pub(super) const ROUTES: &[super::Route] = &[$(
                super::Route {
                    method: http::Method::$method,
                    path: $path,
                    build: |captures| {
                        let endpoint = Self::$variant $({ $($param: captures.get(stringify!($param))?),+ })?;
                        Some(endpoint.into())
                    },
                },
            )+];

            pub(super) fn path(&self) -> &'static str {
                match self {$(
                    Self::$variant { .. } => $path,
                )+}
            }

            pub(super) fn name(&self) -> &'static str {
                match self {$(
                    Self::$variant { .. } => stringify!($variant),
                )+}
            }

            pub(super) fn parameters(&self) -> Vec<&str> {
                match self {$(
                    Self::$variant $({ $($param),+ })? => vec![$($($param.as_str()),+)?],
                )+}
            }

            pub(super) fn policy(&self) -> super::Policy<'_> {
                match self {$(
                    Self::$variant $({ $($param),+ })? => super::Policy {
                        state: super::StateUse::$state,
                        node: super::ServedBy::$node $(($id))?,
                        token: super::Access::$token,
                        session: super::SessionAccess::$session,
                        peer: super::Access::$peer,
                    },
                )+}
            }
        }
    };
}

/// Declares a group of endpoints like [`endpoints`], and adds them to the OpenAPI description.
///
/// Each endpoint also has a one-line summary, its query parameters if there are any, and its request and response bodies.
macro_rules! described_endpoints {
    (
        $(#[doc = $doc:literal])+
        enum $group:ident {$(
            #[doc = $summary:literal]
            $variant:ident $({ $($param:ident),+ })? = $method:ident $path:literal,
                state: $state:ident, node: $node:ident $(($id:ident))?,
                token: $token:ident, session: $session:ident, peer: $peer:ident,
                $(query: [$($query:ident),+],)? request: $request:ty, response: $response:ty;
        )+}
    ) => {
        endpoints! {
            $(#[doc = $doc])+
            enum $group {$(
                #[doc = $summary]
                $variant $({ $($param),+ })? = $method $path,
                    state: $state, node: $node $(($id))?, token: $token, session: $session, peer: $peer;
            )+}
        }

        // The block keeps the struct's name from clashing with other groups.
        const _: () = {
            #[allow(non_snake_case)]
            pub struct BodiesByVariant {$(
                pub $variant: super::body::Bodies<$request, $response>,
            )+}

            impl $group {
                /// The types of each endpoint's bodies, in a field that is named like its variant.
                pub const BODIES: BodiesByVariant = BodiesByVariant {$(
                    $variant: super::body::Bodies(std::marker::PhantomData),
                )+};
            }
        };

        #[cfg(test)]
        impl $group {
            pub(super) const OPERATIONS: &[super::openapi::Operation] = &[$(
                super::openapi::Operation {
                    group: stringify!($group),
                    name: stringify!($variant),
                    method: http::Method::$method,
                    path: $path,
                    summary: $summary,
                    query: &[$($(stringify!($query)),+)?],
                    request: <$request as super::openapi::Content>::describe,
                    response: <$response as super::openapi::Content>::describe,
                    status: <$response as super::openapi::Content>::STATUS,
                },
            )+];
        }
    };
}

/// Declares `Endpoint`, with a variant for each group.
macro_rules! groups {
    ($($variant:ident($group:ident),)+) => {
        /// An operation of the API, with the decoded parameters of its path.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Endpoint {
            $($variant($group),)+
        }

        impl Endpoint {
            fn routes() -> impl Iterator<Item = &'static Route> {
                [$($group::ROUTES),+].into_iter().flatten()
            }

            /// Returns the path as it is declared, such as `/containers/{id}/logs`.
            pub fn path(&self) -> &'static str {
                match self {
                    $(Self::$variant(endpoint) => endpoint.path(),)+
                }
            }

            /// Returns the names of the group and of the variant, such as `Container` and `Logs`.
            pub fn names(&self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$variant(endpoint) => (stringify!($variant), endpoint.name()),)+
                }
            }

            /// Returns the values of the path's parameters.
            pub fn parameters(&self) -> Vec<&str> {
                match self {
                    $(Self::$variant(endpoint) => endpoint.parameters(),)+
                }
            }

            pub fn policy(&self) -> Policy<'_> {
                match self {
                    $(Self::$variant(endpoint) => endpoint.policy(),)+
                }
            }
        }

        $(impl From<$group> for Endpoint {
            fn from(endpoint: $group) -> Self {
                Self::$variant(endpoint)
            }
        })+
    };
}

pub(super) use {described_endpoints, endpoints, groups};
