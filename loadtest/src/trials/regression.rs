//! A straight line through points, by least squares.
//!
//! Promises: returns a line only when the points determine one. Does not: say how well it fits.

/// `y = intercept + slope * x`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RegressionLine {
    /// Value at 0.
    pub intercept: f64,
    /// Slope.
    pub slope: f64,
}

impl RegressionLine {
    /// The line with the least squares; `None` with fewer than two different `x`.
    #[expect(clippy::cast_precision_loss, reason = "a few points")]
    pub fn fit(points: &[(f64, f64)]) -> Option<Self> {
        let count = points.len() as f64;
        let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / count;
        let mean_y = points.iter().map(|(_, y)| y).sum::<f64>() / count;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for (x, y) in points {
            covariance += (x - mean_x) * (y - mean_y);
            variance += (x - mean_x).powi(2);
        }
        // Without any points this is NaN, which is not greater than anything.
        (variance > 0.0).then(|| {
            let slope = covariance / variance;
            Self {
                intercept: mean_y - slope * mean_x,
                slope,
            }
        })
    }

    /// The value at `x`.
    pub fn predict(&self, x: f64) -> f64 {
        self.intercept + self.slope * x
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fit_needs_two_distinct_x_values() {
        assert_eq!(RegressionLine::fit(&[]), None);
        assert_eq!(RegressionLine::fit(&[(1.0, 2.0), (1.0, 3.0)]), None);
        let line = RegressionLine::fit(&[(0.0, 1.0), (2.0, 5.0), (4.0, 9.0)]).unwrap();
        assert!((line.predict(3.0) - 7.0).abs() < 1e-9 && (line.intercept - 1.0).abs() < 1e-9);
    }
}
